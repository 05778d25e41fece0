"""The actor for ordered databases. Their logic is in `redis.core.ordered`."""
