"""Anti-entropy: the actor that compares replicas. Its rules are in `core.anti_entropy`."""
