"""Checkers for the values that a read may return, given the writes to its key.

`floors` finds operations that returned an older version than an earlier one did.
`as_sets_and_deletes` converts atomic operations to the equivalent sets and deletes.
"""
