"""Introspection of the Redis ports: INFO, COMMAND, CONFIG, SENTINEL, WAIT and metrics."""
