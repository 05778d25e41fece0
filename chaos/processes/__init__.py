"""The world of real node processes."""
