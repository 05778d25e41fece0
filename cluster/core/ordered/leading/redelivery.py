"""Elements that BLPOP and BRPOP have taken for a client, until its node confirms that it has them.

If that node dies, nobody knows whether the client got the element. Redis drops it. With
`--resp-redeliver`, it is put back where it was taken, so that it may be delivered twice.
"""

from typing import Final

from cluster.core.ordered.commands.database import Database
from cluster.core.ordered.packing import packed, unpacked
from cluster.core.ordered.rows import Rows
from cluster.core.redis.table import COMMANDS
from cluster.core.values import NodeId

PUT_BACK_MS: Final = 10_000
"""How long a confirmation may take."""
PUSHES: Final = {"blpop": b"lpush", "brpop": b"rpush"}
"""The pops that can be undone, and how."""
PUT_BACK_MAX: Final = 8
"""Elements that are put back in one commit; each may be as large as a value."""

_TIMES: Final = b"\0t"
_ELEMENTS: Final = b"\0e"
"""Each pop has a row below both prefixes, so that looking for late ones reads no elements."""


def hold(rows: Rows, ticket: tuple[NodeId, int], push: list[bytes], wall_ms: int) -> None:
    """Note the command that undoes a pop."""
    renew(rows, ticket, wall_ms)
    rows.put(_ELEMENTS + _name_of(ticket), packed(push))


def renew(rows: Rows, ticket: tuple[NodeId, int], wall_ms: int) -> None:
    """Give the confirmation of a pop the whole time again."""
    rows.put(_TIMES + _name_of(ticket), (wall_ms + PUT_BACK_MS).to_bytes(8))


def confirm(rows: Rows, ticket: tuple[NodeId, int]) -> None:
    """Forget a pop."""
    _forget(rows, _name_of(ticket))


def put_back(rows: Rows, database: Database, wall_ms: int) -> tuple[int, int]:
    """Undo late pops, the latest first. Returns how many, and when the next is late; 0: none."""
    times = [(int.from_bytes(time), key) for key, time in rows.scan(_TIMES, _TIMES + b"\xff")]
    late = sorted((each for each in times if each[0] <= wall_ms), reverse=True)[:PUT_BACK_MAX]
    for _, key in late:
        name = key.removeprefix(_TIMES)
        if push := rows.get(_ELEMENTS + name):  # else it was renewed too late, or flushed
            words = unpacked(push)
            database.call(COMMANDS[words[0].decode()], words)  # fails if the key is no list now
        _forget(rows, name)
    return len(late), min((each[0] for each in times if each not in late), default=0)


def _name_of(ticket: tuple[NodeId, int]) -> bytes:
    return ticket[0].encode() + b"/" + ticket[1].to_bytes(8)


def _forget(rows: Rows, name: bytes) -> None:
    rows.delete(_TIMES + name)
    rows.delete(_ELEMENTS + name)
