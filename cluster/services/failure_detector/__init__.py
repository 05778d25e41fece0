"""The failure detector: the actor that probes members. Its logic is in `core.failure_detector`."""
