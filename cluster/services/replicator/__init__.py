"""The replicator actor, which owns the record table. Its logic is in `core.replicator`."""
