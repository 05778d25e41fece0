"""A node's actors, one per subsystem. Each is a thin shell around its logic in `cluster.core`.

Actors communicate through refs, using the message types in `messages`.
"""
