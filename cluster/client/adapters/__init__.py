"""Helpers for `limiting`, `django` and `flask`. `caching` also uses `runtimes`."""
