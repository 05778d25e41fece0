"""Messages between nodes, and between clients and nodes, as plain data: one module per protocol."""
