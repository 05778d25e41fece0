"""The replicated log of an ordered database. `replication` describes the protocol."""
