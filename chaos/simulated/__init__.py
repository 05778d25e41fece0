"""The simulated world: a whole cluster in one process, under virtual time."""
