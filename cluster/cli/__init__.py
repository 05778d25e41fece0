"""The `hypercache` command: `commands` has a module per group of commands; `main` combines them."""
