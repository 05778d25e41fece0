"""The rebalancer: the actor that pulls missing replicas. Its rules are in `core.rebalancer`."""
