"""The ring keeper: the actor that owns the ring. Its rules are in `core.ring_keeper`."""
