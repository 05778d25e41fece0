"""Builds the keys of cached functions: `identity` names the function, and `call_keys` the call.

The inference rules are frozen, because keys are a stored format and every rule can mix up results.
A function that they do not cover needs `name=` or `key=`.
"""
