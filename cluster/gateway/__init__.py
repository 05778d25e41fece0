"""A node's websocket port, and code shared with its other ports, such as access control."""
