"""Evicts values when memory is short. Start reading at `evictor`."""
