"""Draws the special loads of a plan: bursts, large clusters and ordered databases."""
