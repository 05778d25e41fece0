"""The parts of which `caching`, `limiting`, `django` and `flask` are built."""
