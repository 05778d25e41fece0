"""Converts the ordered databases that releases up to 0.10.0 have stored as pages into logs."""
