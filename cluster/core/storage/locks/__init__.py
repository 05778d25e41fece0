"""What a table knows about its locks: their kinds, and which of them eviction spares."""
