"""The websocket port, to which clients and other nodes connect."""
