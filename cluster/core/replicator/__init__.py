"""The replicator's logic. All parts share one record table and one clock.

* `requests` has the entry points, and `dispatch` routes the frames of peers to them.
* `replication` runs quorum reads and writes, and `paxos` runs operations at LINEARIZABLE.
* `upkeep` does background work on registers.
* `recovery` transfers whole partitions, and `digest_responder` answers anti-entropy.
* `eviction` and `purging` free memory.
* `own_replicas` applies writes locally, and `common` has the types that these parts share.
"""
