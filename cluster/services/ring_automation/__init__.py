"""Actors that request ring changes automatically: to join, and to handle absent members."""
