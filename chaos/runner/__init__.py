"""Plays one scenario, simulated or on real processes, and writes the files of its run."""
