"""The replicator's side of a transfer: sends and merges pages, and decides which replicas vote."""
