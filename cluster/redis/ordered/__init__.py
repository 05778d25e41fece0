"""The actor of the ordered databases; their rules are in `redis.core.ordered`."""
