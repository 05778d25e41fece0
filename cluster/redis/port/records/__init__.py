"""How commands reach the records of their keys, and which errors they get if they do not.

`store` is the way in. `repeats` decides which errors may make a client send its commands again.
"""
