"""The control topics: questions and orders to one node, by websocket or HTTP."""
