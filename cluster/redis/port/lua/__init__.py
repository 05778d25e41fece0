"""Runs a Redis client's Lua script in a sandbox, from which it can only call Redis commands.

`compiler` compiles the script once, `runner` runs it in `sandbox.lua` in one of the `states`, and
`replies` converts between Redis replies and Lua values. `cjson`, `cmsgpack`, `bit` and `structs`
are the libraries that Redis provides, and `bridge` passes their arguments and results. `patterns`
estimates the cost of a pattern match in advance, since a running match cannot be interrupted.
"""
