"""The head of a database: what each leader must know about earlier batches and keyspace events.

It is the row `HEAD_ROW`, a msgpack array: the batch numbers by node, `forgotten`, the bits of the
event setting, and the event mark. The last two are nil until a leader has loaded the setting.
"""

from typing import Final

import attrs
import msgpack

from cluster.core.types import NodeId
from cluster.redis.core.event_setting import EventSetting, bits_of, setting_in

HEAD_ROW: Final = b"\0H"
NODES_MAX: Final = 256
"""Most nodes whose last batch is remembered."""
MARK_BYTES: Final = 5
FIRST_MARK: Final = 0
"""The mark of a database that has had no keyspace events."""


@attrs.frozen
class HeadEvents:
    """What a head says about keyspace events.

    Attributes:
        setting: a copy of the stored one; None: there is none, so the leader's option counts.
        mark: of the last commit that had events; see `events.chains`.
    """

    setting: EventSetting | None
    mark: int


@attrs.define
class Head:
    """See the module.

    Attributes:
        numbers: of the last batch of each node, the least recent first.
        forgotten: the highest number that was dropped from these.
        events: None until a leader has loaded the setting.
    """

    numbers: dict[NodeId, int] = attrs.field(factory=dict)
    forgotten: int = 0
    events: HeadEvents | None = None

    def last_of(self, node: NodeId) -> int:
        """A batch of a node is new if its number is higher than this."""
        return self.numbers.get(node, self.forgotten)

    def note(self, node: NodeId, number: int) -> NodeId | None:
        """Note the last batch of a node; returns the node that is forgotten to make room."""
        numbers = self.numbers
        numbers.pop(node, None)
        numbers[node] = number
        if len(numbers) <= NODES_MAX:
            return None
        oldest = next(iter(numbers))
        self.forgotten = max(self.forgotten, numbers.pop(oldest))
        return oldest

    def written(self) -> bytes:
        """Return the value of the row."""
        events = self.events
        bits, mark = (None, None) if events is None else (bits_of(events.setting), events.mark)
        return msgpack.packb((self.numbers, self.forgotten, bits, mark))


def head_of(row: bytes | None) -> Head:
    """Read the row, which a new database lacks."""
    if not row:
        return Head()
    numbers, forgotten, bits, mark, *_ = msgpack.unpackb(row)
    return Head(numbers, forgotten, None if bits is None else HeadEvents(setting_in(bits), mark))
