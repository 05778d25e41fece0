"""Output of commands for people and pipes: tables, quoting and progress."""
