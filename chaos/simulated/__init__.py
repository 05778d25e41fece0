"""The simulated `World`: a whole cluster in one process, in virtual time."""
