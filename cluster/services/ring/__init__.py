"""The actor that owns the ring, and the one that requests ring changes automatically."""
