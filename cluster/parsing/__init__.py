"""Parses and validates input: options, URLs, TOML, text files and plain data."""
