"""Gateway of a node: its websocket, HTTP and Redis ports, access control and control topics."""
