"""Command output for terminals and pipes: tables, quoting and progress."""
