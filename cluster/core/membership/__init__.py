"""Tracks which nodes and clients belong to a cluster, and the time on which members agree."""
