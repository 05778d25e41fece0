"""The names by which a fault rule selects messages: those of the protocol, and those in traces.

All messages about ordered databases travel as `OrderedPart`, so that is looked into. Only the first
part of a large message has its name. A fault that loses or delays that part does so for the whole.
"""

from collections.abc import Iterator
from itertools import accumulate, batched, pairwise
from typing import Final, get_args

from cluster.core.log.messages import MARK, LogMessage
from cluster.core.log.packing import SIZE_BYTES, packed_numbers
from cluster.core.messages.ordered import ORDERED_TAGS, OrderedPart
from cluster.core.reserved_keys import any_reserved
from cluster.wire.dissect import messages_in
from cluster.wire.messages import MESSAGE_TYPES

_ALSO_CALLED: Final = {
    "DirectWrite": ("ReplicaWrite",),
    "DirectRead": ("ReplicaRead",),
    "TransactionBatch": ("LeaderBatch", "Transaction"),
    "LogStep": ("LogAppend",),
    "LogStepped": ("LogStatus",),
}
_OF_REGISTERS: Final = {
    "RegisterPrepare": "WriteRegister", "RegisterAccept": "WriteRegister",
    "ReplicaRead": "ReadRegister",
}  # fmt: skip
"""What traces call these requests if they are for the register of an ordered database."""
_OF_LOGS: Final = {bytes([tag]): each.__name__ for tag, each in enumerate(get_args(LogMessage))}
_LONG_ARRAY: Final = MARK + b"\xdc"
"""In msgpack, the header of an array with 16 or more items has 3 bytes instead of 1."""
_BY_TAG: Final = {packed_numbers([tag]): name for name, tag in ORDERED_TAGS.items()}
_TAG_BYTES: Final = 8
_PADDING: Final = packed_numbers([ORDERED_TAGS["WakePops"]])

MESSAGE_NAMES: Final = frozenset(each.__name__ for each in MESSAGE_TYPES.values()).union(
    ORDERED_TAGS, _OF_LOGS.values(), _OF_REGISTERS.values(), *_ALSO_CALLED.values()
)


def names_of(name: str, frame: bytes) -> list[str]:
    """Return all names of a message, given its type and a frame that holds nothing else."""
    names = [name]
    if name == OrderedPart.__name__:
        for part in messages_in(frame):
            names += () if part.index else _names_in(part.data)
    elif name in _OF_REGISTERS and any(any_reserved(each.keys) for each in messages_in(frame)):
        names.append(_OF_REGISTERS[name])
    return [*names, *(other for each in names for other in _ALSO_CALLED.get(each, ()))]


def _names_in(data: bytes) -> Iterator[str]:
    """Yield the name of the message that begins like this, after `Relayed` if it is relayed."""
    items = iter([data] if data.startswith(MARK) else _items_in(data))
    for item in items:
        if item.startswith(MARK):
            at = len(MARK) + (3 if item.startswith(_LONG_ARRAY) else 1)
            yield _OF_LOGS.get(item[at : at + 1], "")
            return
        if item != _PADDING:
            yield (name := _BY_TAG.get(item[:_TAG_BYTES], ""))
            if name != "Relayed":
                return
            next(items, None), next(items, None)  # its origin and target
    yield "WakePops"


def _items_in(data: bytes) -> list[bytes]:
    """Return the items of a packed list whose end may be missing."""
    start = SIZE_BYTES * (int.from_bytes(data[:SIZE_BYTES]) + 1)
    sizes = map(int.from_bytes, batched(data[SIZE_BYTES:start], SIZE_BYTES, strict=False))
    return [data[begin:end] for begin, end in pairwise(accumulate(sizes, initial=start))]
