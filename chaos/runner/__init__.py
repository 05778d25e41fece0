"""Runs scenarios, simulated or on real processes, and has the parts that all searches share."""
