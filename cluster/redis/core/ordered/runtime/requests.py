"""What the flows of ordered databases may ask for, apart from the operations of the store."""

from collections.abc import Sequence

import attrs


@attrs.frozen
class ListKeys:
    """Asks for the keys of the whole cluster that have a prefix; the reply is `KeysListed`."""

    request_id: int
    deadline: float
    prefix: bytes


@attrs.frozen
class KeysListed:
    """The reply to `ListKeys`."""

    request_id: int
    keys: Sequence[bytes]


@attrs.frozen
class RollCall:
    """Asks which of the transactions with these chains have lost a client; see `Absentees`."""

    request_id: int
    deadline: float
    chains: tuple[int, ...]


@attrs.frozen
class Absentees:
    """The reply to `RollCall`.

    Attributes:
        request_id: of the roll call.
        transactions: those of which a client has left, or has lost its right to the command. Each
            has its chain, and the positions of its clients that are still connected.
    """

    request_id: int
    transactions: tuple[tuple[int, frozenset[int]], ...]
