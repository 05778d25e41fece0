"""Eviction: removing values before they expire, where memory is short; `evictor` says how."""
