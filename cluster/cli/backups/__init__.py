"""The work of `export`, `import` and `restore`: moves keys into and out of a cluster."""
