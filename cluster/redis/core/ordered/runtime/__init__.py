"""What the senders and leaders of one node run on.

Their procedures are `flows`, which the `scheduler` runs. The `host` is what the node provides, with
its `limits` and `counts`. `tracing` links the requests of a commit to its batches.
"""
