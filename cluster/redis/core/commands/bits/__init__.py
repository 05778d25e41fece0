"""Bit commands on strings: `bitmaps` for individual bits, and `fields` for packed integers.

Bit 0 is the highest bit of the first byte. Bits beyond the end of a string read as 0.
"""
