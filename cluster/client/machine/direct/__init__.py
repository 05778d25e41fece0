"""The direct path, on which a client asks the owners of a key itself."""
