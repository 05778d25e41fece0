"""The message between nodes about ordered databases."""

import attrs


@attrs.define
class OrderedPart:
    """A message about a transaction, or a part of a large one; see `redis.core.ordered.chunking`.

    Attributes:
        database: its number.
        checksum: of the whole message, so that parts of two messages are never joined.
        index: of this part.
        count: of all parts.
        data: this part.
    """

    database: int
    checksum: int
    index: int
    count: int
    data: bytes
