"""Serializes plain values into the bytes of a frame: msgpack, JSON and compression."""
