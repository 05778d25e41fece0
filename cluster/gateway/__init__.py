"""The websocket port of a node, and what all ports share: access control, arguments and topics."""
