"""Executes commands on the rows of an ordered database."""

from collections.abc import Mapping, Sequence
from itertools import islice
from math import inf
from typing import Final

from cluster.redis.core.commands.answers import OK, Answer
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.hashes import pairs_of
from cluster.redis.core.commands.table import COMMANDS, Join, RedisCommand, Trait
from cluster.redis.core.ordered.commands import (  # noqa: F401 - they add their commands to `ON_ROWS`
    all_keys,
    blocking,
    combinations,
    field_expiry,
    groups,
    layout,
    moves,
    stream_reports,
    streams,
)
from cluster.redis.core.ordered.commands.elements import RowList
from cluster.redis.core.ordered.commands.entries import RowStream
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows
from cluster.redis.core.ordered.commands.members import RowSortedSet

KEY_ROWS: Final = 3
"""The least rows that are written for a new key that expires."""
DROPPED_MIN: Final = 1_000
DROPPED_MAX: Final = 200_000
"""More garbage than the first is dropped as a range, of up to so many rows. That copies the table
and ends the step, so it is done only if the step could not delete these rows one by one."""
DUE_MAX: Final = 10_000
"""So many expired keys are deleted in the order of their rows, since neighbours share leaves."""

_SEARCHES: Final = "keys", "scan", "exists", "lpos", "linsert"
_UNBUDGETED: Final = frozenset(
    name
    for name, each in COMMANDS.items()
    if name in _SEARCHES
    or Trait.CONSUMES in each.traits
    or (each.is_write and "denyoom" not in each.flags)
)
"""Commands that keep little of what they read, or that have to work when memory is short."""


@ON_ROWS.executes("mget")
def _mget(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    cells = keys.cells(arguments)
    return [cell.string() if cell.type_name() == "string" else None for cell in cells]


@ON_ROWS.executes("mset")
def _mset(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    pairs = pairs_of(arguments, "mset")
    for cell, (_, value) in zip(keys.cells(arguments[::2]), pairs, strict=True):
        cell.replace(value)
    return OK


_POPPED: Final[Mapping[tuple[str, str], type]] = {
    ("list", "list"): RowList,
    ("sorted-set", "zset"): RowSortedSet,
    ("stream", "stream"): RowStream,
}
"""What blocking pops take from, by their group and its type."""


def runs(command: RedisCommand) -> bool:
    """Whether `Database.call` executes a command: all that concern the keys of one database."""
    return command.function is not None or command.name in ON_ROWS


class Database:
    """One transaction's view of a database. It keeps nothing but what is in the rows.

    The errors of `Rows` pass through all methods. The transaction has to be undone then.

    Args:
        keys: of the database, for this view alone.

    Attributes:
        changed: the keys that were written, deleted or found expired.
        stirred: further keys whose readers have to be woken.
        bytes_max: what the budget allows a command to read and write; the caller sets it.
    """

    def __init__(self, keys: KeyRows) -> None:
        self._rows: Final = keys.rows
        self._keys: Final = keys
        self.changed: Final = self._keys.changed
        self.stirred: Final = self._keys.stirred
        self.bytes_max = inf

    def call(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        """Execute a command whose arity is right; none waits.

        One that fails answers a `Problem`, and changes nothing but that expired keys are deleted.
        """
        keys = self._keys
        mark, changed_before = self._rows.mark(), len(self.changed)
        keys.expired.clear()
        self._rows.begin_command(inf if command.name in _UNBUDGETED else self.bytes_max)
        try:
            return self._execute(command, words)
        except CommandError as error:
            self._rows.undo(mark)
            while len(self.changed) > changed_before:
                self.changed.popitem()
            for key in keys.expired.copy():  # the error may tell that they are gone
                keys.cell(key)  # reading an expired key deletes it again
            return error.problem

    def _execute(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        keys = self._keys
        if "blocking" in command.flags and command.is_write:
            blocking.wait_of(command, words)  # checks the timeout
        if own := ON_ROWS.get(command.name):
            return own(keys, words[1:])
        assert command.function is not None, "see `runs`"
        if command.join is Join.SUM:
            return sum(command.function(cell, ()) == 1 for cell in keys.cells(words[1:]))
        return command.function(keys.cell(words[1]), words[2:])

    def exists(self, key: bytes) -> bool:
        """Whether a key exists. One that has expired is deleted, which is a change."""
        self._rows.begin_command(self.bytes_max)
        return not self._keys.cell(key).is_absent

    def length(self, key: bytes, group: str) -> int:
        """How many members the blocking pops of a group could take from a key."""
        cell = self._keys.cell(key)
        kind = _POPPED.get((group, cell.type_name()))
        return 0 if kind is None else len(cell.collection(kind))

    def evict(self, rows: Mapping[bytes, bytes]) -> list[bytes]:
        """See `KeyRows.evict`."""
        return self._keys.evict(rows)

    def upkeep(self, rows_max: int, due: list[bytes]) -> bool:
        """Delete so many rows of expired keys, of fields and of garbage; returns if more is due.

        `due` has the digests of expired keys. The caller keeps it from one step to the next.
        """
        rows, rows_left = self._rows, rows_max
        keys_max = -(-rows_max // KEY_ROWS)  # rounded up
        if not due:
            due += sorted(self._keys.due(DUE_MAX))
        self._keys.expire(due[:keys_max])
        self._keys.reclaim_fields(rows_max)
        for key, _ in list(islice(layout.below(rows, layout.GARBAGE), rows_left)):
            start = layout.MEMBER + key[len(layout.GARBAGE) :]
            if (count := rows.count(start, layout.after(start))) > max(DROPPED_MIN, rows_left):
                rows.drop(start, rows.table.key_after(start, min(count - 1, DROPPED_MAX)))
                break
            rows_left -= layout.delete_all(rows, islice(layout.below(rows, start), rows_left))
            if not rows_left:
                break
            rows.delete(key)
            rows_left -= 1
        del due[:keys_max]
        return bool(due) or any(layout.below(rows, layout.GARBAGE))

    def next_expiry_ms(self) -> int:
        """When the next key or field expires; 0 if none does."""
        times = (
            layout.earliest_expiry(self._rows, x) for x in (layout.EXPIRY, layout.FIELD_EXPIRY)
        )
        return min(filter(None, times), default=0)
