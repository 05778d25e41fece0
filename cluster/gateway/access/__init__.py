"""Who may do what at the ports of a node, and how much of it."""
