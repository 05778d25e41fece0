"""Checkers of what reads may return after the writes of a key."""
