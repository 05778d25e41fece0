"""Removes tombstones and retired registers once no owner can need them again."""
