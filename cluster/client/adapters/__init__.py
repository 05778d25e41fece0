"""The parts of `limiting`, `django` and `flask`, and `runtimes`, which `caching` also uses."""
