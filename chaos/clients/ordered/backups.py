"""A backup of an ordered database. To the checker it is one transaction that reads all keys."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

import trio

from chaos.clients.ordered.keys import OrderedKeys
from chaos.clients.recorder import Recorder
from chaos.clients.redis.link import Command
from chaos.history.operations import OperationOutcome
from chaos.history.transactions import RecordedTransaction
from cluster.redis.core.ordered.pieces import name_of, piece_in

PAUSE_S: Final = 1.5
"""After the first answer: long enough for many commits, and for a failover."""


async def export(
    ask: Callable[..., Awaitable[Any]], database: int, prefix: str, pause_s: float = 0.0
) -> dict[str, list[list[str]]]:
    """Return the members of each key that has the prefix, by the rest of its name."""
    page: dict[str, Any] = {"export": "", "cursor": ""}
    wanted = {"prefix": name_of(database, prefix.encode()).decode()} if prefix else {}
    found = dict[str, list[list[str]]]()
    while page["cursor"] is not None:
        place = {"export": page["export"], "cursor": page["cursor"]}
        page = await ask("ordered_export", database=database, **wanted, **place)
        for piece in map(piece_in, page["pieces"]):
            members = [[*map(_text, each)] for each in piece.members]
            found.setdefault(_text(piece.key).removeprefix(prefix), []).extend(members)
        is_first_of_several = not place["export"] and page["cursor"] is not None
        await trio.sleep(pause_s if is_first_of_several else 0.0)
    return found


def _text(word: bytes) -> str:
    return word.decode(errors="surrogateescape")


async def take_backup(
    keys: OrderedKeys, recorder: Recorder, ask: Callable[..., Awaitable[Any]], pause_s: float = 0.0,
    prefix: str = "",
) -> None:  # fmt: skip
    """Export a database by the control topics of one node, and record what it holds.

    Keys that expire are not judged: an export leaves them out without deleting them.

    Raises:
        ClusterError: it has failed.
    """
    reads = keys.read_all(may_expire=False)
    invoke_s = recorder.history.moment(recorder.now_s())
    found = await export(ask, keys.database, prefix, pause_s)
    for read in reads:
        read.learn([_answer(command, found) for command in read.commands])
    recorder.transactions.append(
        RecordedTransaction(
            number=len(recorder.transactions) + 1,
            client="a backup",
            steps=[step for read in reads for step in read.steps],
            invoke_s=invoke_s,
            complete_s=recorder.history.moment(recorder.now_s()),
            outcome=OperationOutcome.OK,
        )
    )


def _answer(command: Command, found: Mapping[str, Sequence[Sequence[str]]]) -> Any:
    """Return what a database with these members answers to a read of `OrderedKeys`."""
    name, *keys = map(str, command)
    if name in ("GET", "MGET"):
        texts = [found[key][0][0] if key in found else None for key in keys]
        return texts if name == "MGET" else texts[0]
    members = found.get(keys[0], ())
    if name == "XRANGE":
        return [[entry_id, fields] for entry_id, *fields in members]
    return [member[-1] for member in members]
