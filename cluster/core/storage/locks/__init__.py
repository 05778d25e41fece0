"""Tracks the locks in a record table by kind, and decides which are protected from eviction."""
