"""The measured nodes: a cluster for injected faults (`stage`), its counters and its neighbours."""
