"""Runs one scenario, in the simulation or on real processes, and writes its output files."""
