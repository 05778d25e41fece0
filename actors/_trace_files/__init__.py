"""Writes and reads trace files."""
