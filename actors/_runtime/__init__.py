"""Runs actors: their cells, supervisors, timers, and the system that holds them."""
