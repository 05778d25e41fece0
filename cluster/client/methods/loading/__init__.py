"""The parts of `get_or_load` and `cached`; `loads` has the rules."""
