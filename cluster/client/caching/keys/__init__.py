"""Builds the keys of cached functions: `identity` names the function, and `call_keys` the call.

The inference rules are frozen, because keys are a stored format and any new rule risks collisions.
A function that the rules do not cover needs `name=`, and other arguments `key=` as well.
"""
