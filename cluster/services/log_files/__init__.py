"""Keeps each replicated log (`core.log`) on disk, in a series of segments beside the journal.

`contents` defines the format. `writer` saves and compacts one log, and `backlog` holds what it has
yet to write. When a node starts, `series` loads all logs, and `reading` replays their segments.
"""
