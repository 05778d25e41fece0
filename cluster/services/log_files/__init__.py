"""Keeps the log of each ordered database on disk, in a series of segments beside the journal."""
