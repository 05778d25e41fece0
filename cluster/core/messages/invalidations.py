"""Invalidation messages for near caches: subscriptions to partitions, and the keys that changed.

No guarantee depends on these messages. If they are lost, the cached entries still expire.
"""

from typing import Final

import attrs

HASH_BYTES: Final = 8
CHANGE_BYTES: Final = HASH_BYTES + 16
"""Size of one change: the key's big-endian hash, followed by a stamp."""


@attrs.frozen
class Follow:
    """Subscribes a client to changes in these partitions, replacing any earlier subscription.

    `partitions` is a little-endian bitmap with one bit per partition. If no bit is set, the client
    is unsubscribed. There is no reply other than `Changed` messages.
    """

    partitions: bytes


@attrs.frozen
class Changed:
    """Reports changed keys in the partitions that the client follows.

    Attributes:
        number: a sequence number per connection, starting at 1. A gap means that the client missed
            changes. 0 means that the node stops reporting until the client sends `Follow` again.
        changes: 24 bytes per key: its 64-bit hash and the stamp of its newest record.
    """

    number: int
    changes: bytes
