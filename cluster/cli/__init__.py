"""The `hypercache` command line. `main` combines the subcommands that `commands` defines."""
