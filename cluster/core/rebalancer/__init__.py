"""The rules of the rebalancer: which partitions to pull, from which owner, and how fast."""
