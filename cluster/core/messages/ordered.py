"""The node-to-node message for ordered databases."""

import attrs


@attrs.define
class OrderedPart:
    """A transaction message, or one chunk of a large one; see `redis.core.ordered.chunking`.

    Attributes:
        checksum: covers the whole message, so that chunks of different messages are never joined.
        index: this chunk's position among `count`.
    """

    database: int
    checksum: int
    index: int
    count: int
    data: bytes
