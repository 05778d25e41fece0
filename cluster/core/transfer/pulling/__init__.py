"""The rebalancer's side of a transfer: which partitions to pull, from which owner, and how fast."""
