"""Connects Redis commands to the records of their keys, and maps failures to Redis errors.

`store` is the entry point. `repeats` decides when an error that clients retry is safe to return.
"""
