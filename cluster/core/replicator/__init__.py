"""The rules that the replicator runs; they share its one table and its one clock.

`requests` has the entry points, and `dispatch` passes the frames of peers to them. Reads and writes
reach a quorum in `replication`, and those of level LINEARIZABLE in `paxos`; `upkeep` changes
registers without a client. `recovery` gives and takes whole partitions, `digest_responder` answers
anti-entropy, and `eviction` and `purging` free memory. `common` has what several of them use.
"""
