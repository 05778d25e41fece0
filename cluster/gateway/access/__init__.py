"""Access control for all ports of a node: authentication, permissions and client limits."""
