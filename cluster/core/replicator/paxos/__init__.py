"""Linearizable operations: one order of all operations on a key, by CASPaxos."""
