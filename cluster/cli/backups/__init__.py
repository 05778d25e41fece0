"""The work of `export`, `import` and `restore`: moves keys between files and a cluster."""
