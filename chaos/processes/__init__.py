"""The implementation of `World` on real node processes."""
