"""Messages for clients with a near cache: partitions that they follow, and keys that changed.

No guarantee depends on these messages: a client that gets none lets its entries expire by itself.
"""

from typing import Final

import attrs

HASH_BYTES: Final = 8
CHANGE_BYTES: Final = HASH_BYTES + 16
"""Size of one changed key: its hash, big-endian, and a stamp."""


@attrs.frozen
class Follow:
    """A client asks to be told of changes in these partitions, and in no others, from now on.

    `partitions` has a bit for each partition of the ring, the lowest of the first byte first. If
    none is set, the client follows nothing any more. The only answers are the changes.
    """

    partitions: bytes


@attrs.frozen
class Changed:
    """Keys have changed, in partitions that the client follows.

    Attributes:
        number: one more than in the last such message on this connection, beginning with 1. After a
            gap, the client has missed changes. 0: the node tells no more changes until the client
            sends `Follow` again.
        changes: for each key its 64-bit hash and the stamp of its newest record, 24 bytes.
    """

    number: int
    changes: bytes
