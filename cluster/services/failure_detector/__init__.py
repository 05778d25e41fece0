"""The failure detector: the actor that probes members. Its rules are in `core.failure_detector`."""
