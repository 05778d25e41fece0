"""Linearizable operations, which CASPaxos puts into a single order per key."""
