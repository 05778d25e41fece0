"""Runs one Lua script of a Redis client, which can reach its commands and nothing else.

`compiler` compiles it once, `runner` starts it within `sandbox.lua`, and `replies` converts answers
in both directions. `cjson`, `cmsgpack`, `bit` and `structs` are the libraries of Redis. `patterns`
finds out beforehand how much work a text pattern is. `bridge` has what these functions need when a
script calls them.
"""
