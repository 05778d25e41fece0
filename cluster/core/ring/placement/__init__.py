"""Which members own which partition; `assign` is the entry point."""
