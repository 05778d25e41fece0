"""The actors that ask the ring keeper for changes: to join, and for members that are away."""
