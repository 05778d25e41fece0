"""The `hypercache` commands. `MODULES` in `cli.main` maps each to its module."""
