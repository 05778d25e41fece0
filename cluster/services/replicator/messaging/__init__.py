"""How the replicator deals with clients, peers, the journal, the ring keeper and its timers."""
