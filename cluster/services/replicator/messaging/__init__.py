"""The replicator's message handling for clients, peers, the journal, the ring and timers."""
