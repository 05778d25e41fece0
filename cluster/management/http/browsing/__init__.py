"""What the console needs to browse keys: their databases, readable values, and safe edits."""
