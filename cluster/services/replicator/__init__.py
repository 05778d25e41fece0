"""The replicator: the actor that owns the record table. Its rules are in `core.replicator`."""
