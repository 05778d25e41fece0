"""The node-to-node message for ordered databases."""

from typing import Final

import attrs

ORDERED_TAGS: Final = {
    "TransactionBatch": 1, "BatchCommitted": 2, "BatchUnderWay": 3, "NotLeading": 4, "WakePops": 5,
    "TookOver": 6, "LeadInstead": 7, "Relayed": 8, "LeaderProbe": 9, "LeaderProbed": 10,
    "RecordsFailed": 11, "CheckRecords": 12, "RecordsChecked": 13, "EventsCommitted": 14,
    "AnswersAhead": 15, "AnswersHeld": 16,
}  # fmt: skip
"""The tags of the messages inside an `OrderedPart`, except those of the log, by class name.

Tag 17 is reserved: 0.11.0 uses it to ask for the source of a script.
"""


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
