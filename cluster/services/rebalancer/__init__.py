"""The rebalancer: the actor that pulls missing copies. Its rules are in `core.rebalancer`."""
