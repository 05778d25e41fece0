"""A node's websocket port, and the access control, arguments and topics that all ports share."""
