"""The replicator's entry points for requests from clients and from other nodes."""
