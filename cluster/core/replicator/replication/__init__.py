"""Quorum reads and writes, and the delivery of records to the remaining owners."""
