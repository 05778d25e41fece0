"""The actor of the ordered databases; their rules are in `core.ordered`."""
