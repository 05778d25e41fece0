"""Overload control logic: fair scheduling of clients, and their shares of a node's resources."""
