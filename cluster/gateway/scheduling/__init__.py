"""Overload control for all ports: fair scheduling, busy flags and the limit on buffered bytes."""
