"""A replicated log of changes to a sorted `table` of rows. Ordered databases are built on it.

An `application` changes the rows at the leader, which appends these `changes` as `entries`. An
entry is committed once all in-sync owners have saved it. A `register` in the store names these
owners and the leader. `quorum` has this rule and the safety argument, so read it first.

* The leader: `takeover` begins a term, and `replication` runs its rounds. `sender` brings each
  `follower` up to date, through `relays` if a link is broken. `copying` divides a copy
  of all rows into parts, and `comparison` finds wrong rows.
* Every owner: `replica` takes the leader's `messages`, and keeps them `stored` and on its `disk`.
* The node: `host` is what it provides. The `scheduler` runs the `flows` without an event loop.

See docs/protocol/ordered-databases.md. tests/core/log/kit/toy.py is a minimal application.
"""
