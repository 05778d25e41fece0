"""How plain values become the bytes of a frame: msgpack, JSON and compression."""
