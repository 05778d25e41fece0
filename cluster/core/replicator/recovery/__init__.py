"""The replicator's side of a transfer: gives and takes pages, and decides which replicas vote."""
