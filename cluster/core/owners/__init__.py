"""Tracks the owners of each partition: which to ask, and whose replicas count towards quorums."""
