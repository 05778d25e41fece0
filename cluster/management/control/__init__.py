"""The control topics: management requests to one node, over websocket or HTTP."""
