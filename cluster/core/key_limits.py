"""Limits on what one message may carry. Senders must stay within what nodes accept."""

from typing import Final

REQUEST_KEYS_MAX: Final = 1024
"""Nodes refuse larger requests, which limits how long one request can block the event loop."""
ROUND_KEYS_MAX: Final = 500
"""A coordinator stops adding requests to a round at this size, to limit the load on replicas."""
CLIENT_REQUEST_KEYS_MAX: Final = 1000
"""Keys per client request to a coordinator. At LINEARIZABLE, `ROUND_KEYS_MAX` applies instead."""
BUNDLE_KEYS_MAX: Final = 256
"""Keys per client bundle. A request with more than a quarter of this is sent on its own."""
DIRECT_BATCH_KEYS_MAX: Final = 1000
"""Keys per direct-path batch. A key costs an owner about half as much as it costs a coordinator."""
DIRECT_SHARED_KEYS_MAX: Final = 64
"""Limit on the average keys per node in a direct-path round that combines several operations."""
REDIS_REQUEST_KEYS_MAX: Final = 1000
"""Keys per request from the Redis port to its own node, and per batch of Redis commands."""
LISTED_KEYS_MAX: Final = 1000
"""Keys per page of a key listing. With maximum-length keys, a page is 1 MiB."""
LONG_PAGE_KEYS_MAX: Final = 5000
"""Keys per page of a listing if the keys are short."""
DEADLINE_SLOT_S: Final = 0.05
"""Writes that cannot be separated later are combined only if their deadlines are in one slot."""

assert BUNDLE_KEYS_MAX <= ROUND_KEYS_MAX <= CLIENT_REQUEST_KEYS_MAX <= REQUEST_KEYS_MAX
assert DIRECT_SHARED_KEYS_MAX <= DIRECT_BATCH_KEYS_MAX <= REQUEST_KEYS_MAX
assert REDIS_REQUEST_KEYS_MAX <= REQUEST_KEYS_MAX
