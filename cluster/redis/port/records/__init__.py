"""Connects Redis commands to the records of their keys, and maps failures to Redis errors.

`store` is the entry point. Clients retry some errors automatically, so `repeats` decides when it is
safe to return such an error.
"""
