"""The rules of the hint queue: the writes that a peer misses are kept, and replayed."""
