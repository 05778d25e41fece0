"""The ring keeper: the actor that owns the ring. Its logic is in `core.ring_keeper`."""
