"""The runtime for the senders and leaders of one node.

Senders and leaders are written as `flows`, which the `scheduler` runs without an event loop. `host`
is the interface to the node, `limits` bounds the work, and `counts` feeds the metrics. `tracing`
links a commit's requests to its batches.
"""
