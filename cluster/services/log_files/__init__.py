"""Keeps each replicated log (`core.log`) on disk, in a series of segments beside the journal.

`contents` defines the format, and `writer` saves and compacts one log. When a node starts, `series`
loads all logs, and `reading` replays the segments of each.
"""
