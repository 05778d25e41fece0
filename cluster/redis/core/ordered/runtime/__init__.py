"""What the senders and leaders of one node need in addition to what their logs need.

`host`, `limits` and `counts` extend the classes in `core.log.host`, and `application` describes the
databases to the log. `requests` has what flows may ask of the actor, and `tracing` links a commit's
requests to its batches.
"""
