"""Replicates the log of an ordered database. `replication` describes the protocol."""
