"""Redis clients of the simulated world: their connections, recorded commands and subscriptions."""
