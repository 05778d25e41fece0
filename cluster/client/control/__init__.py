"""Control requests of a client to single nodes."""
