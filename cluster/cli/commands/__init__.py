"""The `hypercache` commands. `MODULES` in `cli.main` lists the commands of each module."""
