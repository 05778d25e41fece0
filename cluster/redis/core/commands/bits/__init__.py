"""Commands on the bits of a string: `bitmaps` has those on single bits, `fields` those on integers.

Bit 0 is the highest bit of the first byte. Bits beyond the end of a string read as 0.
"""
