"""Helpers for the client's `limiting`, `django` and `flask` modules.

The `caching` package also uses one of these helpers, `runtimes`.
"""
