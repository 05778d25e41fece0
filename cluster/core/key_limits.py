"""How many keys travel together. The limits of senders have to fit those of the nodes."""

from typing import Final

REQUEST_KEYS_MAX: Final = 1024
"""A node refuses larger requests, which bounds how long it works without a pause."""
ROUND_KEYS_MAX: Final = 500
"""A coordinator's round with this many keys takes no further request, to spare the replicas."""
CLIENT_REQUEST_KEYS_MAX: Final = 1000
"""In a client's request to a coordinator; at level LINEARIZABLE, `ROUND_KEYS_MAX`."""
BUNDLE_KEYS_MAX: Final = 256
"""In a client's bundle; a request with more than a quarter of this is not bundled."""
DIRECT_BATCH_KEYS_MAX: Final = 1000
"""Of a batch on the direct path. They cost an owner what half as many cost a coordinator."""
DIRECT_SHARED_KEYS_MAX: Final = 64
"""For each node, on average, in a round of the direct path that several operations share."""
REDIS_REQUEST_KEYS_MAX: Final = 1000
"""In a request of the Redis port to its own node, and in the commands that it executes together."""
LISTED_KEYS_MAX: Final = 1000
"""In one page of a node's keys. With the longest keys, a page is 1 MiB."""
LONG_PAGE_KEYS_MAX: Final = 5000
"""The same if keys are short. Nodes of release 0.2.0 refuse it."""

assert BUNDLE_KEYS_MAX <= ROUND_KEYS_MAX <= CLIENT_REQUEST_KEYS_MAX <= REQUEST_KEYS_MAX
assert DIRECT_SHARED_KEYS_MAX <= DIRECT_BATCH_KEYS_MAX <= REQUEST_KEYS_MAX
assert REDIS_REQUEST_KEYS_MAX <= REQUEST_KEYS_MAX
