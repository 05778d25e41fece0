"""Control requests, which a client sends to individual nodes."""
