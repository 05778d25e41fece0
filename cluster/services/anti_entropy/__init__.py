"""Anti-entropy: the actor that compares copies. Its rules are in `core.anti_entropy`."""
