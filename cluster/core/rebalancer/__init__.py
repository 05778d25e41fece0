"""The rebalancer's core: decides which partitions to pull, from which owner and how fast."""
