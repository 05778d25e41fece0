"""Checkers that search for one order of all operations on a key."""
