"""The websocket port, at which clients and other nodes connect."""
