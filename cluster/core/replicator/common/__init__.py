"""The types that a coordinator's components share: requests, settings, counters and output."""
