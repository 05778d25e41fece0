"""The `hypercache` commands. `MODULES` in `cli.main` maps each command to its module."""
