"""Implements `export`, `import` and `restore`, which move keys out of and into a cluster."""
