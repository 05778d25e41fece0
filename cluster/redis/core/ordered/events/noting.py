"""A view of a database that notes the events of its commands. It is used only while any are on."""

from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from cluster.redis.core.commands.answers import Answer, Problem
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.table import RedisCommand
from cluster.redis.core.ordered.commands.database import Database
from cluster.redis.core.ordered.commands.expiring_hash import ExpiringHash
from cluster.redis.core.ordered.commands.keys import KeyRows, RowCell
from cluster.redis.core.ordered.events.log import KeyEventLog
from cluster.redis.core.ordered.events.naming import (
    CommandEffects,
    KeyPresence,
    events_of,
    read_keys,
)


@attrs.define(slots=False)
class _NotingKeys(KeyRows):
    """Keys that remember what the present command does with them.

    Attributes:
        log: takes the events of expiries.
        before: the state of each key when the command first looked it up.
        written: the last cell of each key that it has written.
        noted: the events that it has noted by `note_event`.
    """

    log: KeyEventLog = attrs.field(kw_only=True)
    before: dict[bytes, KeyPresence] = attrs.Factory(dict)
    written: dict[bytes, RowCell] = attrs.Factory(dict)
    noted: list[tuple[str, bytes]] = attrs.Factory(list)

    def begin_command(self) -> None:
        self.before = {}
        self.written = {}
        self.noted = []

    def _looked_up(self, key: bytes, digest: bytes, row: bytes | None) -> RowCell:
        cell = super()._looked_up(key, digest, row)
        self.before.setdefault(key, _state_of(cell))
        return cell

    def note_write(self, cell: RowCell) -> None:
        super().note_write(cell)
        self.written[cell.key] = cell

    def note_event(self, name: str, key: bytes) -> None:
        self.noted.append((name, key))

    def end_expired(self, cell: RowCell) -> None:
        super().end_expired(cell)
        del self.written[cell.key]
        self.log.add("x", "expired", cell.key)

    def keep_unexpired(self, cell: RowCell, fields: ExpiringHash) -> None:
        super().keep_unexpired(cell, fields)
        del self.written[cell.key]
        self.log.add("h", "hexpired", cell.key)
        if cell.is_absent:
            self.log.add("g", "del", cell.key)


class NotingDatabase(Database):
    """See the module. Whoever undoes its changes has to undo the log, too.

    Args:
        keys: as a `Database` would get them.
        log: takes the events.
        notes_misses: False for commands that were executed before.
    """

    def __init__(self, keys: KeyRows, log: KeyEventLog, *, notes_misses: bool) -> None:
        self._noted: Final = _NotingKeys(**attrs.asdict(keys, recurse=False), log=log)
        self._log: Final = log
        self._notes_misses: Final = notes_misses
        super().__init__(self._noted)

    def call(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        """Execute a command, and note its events. One that fails has only those of expiries."""
        keys, log = self._noted, self._log
        keys.begin_command()
        answer = super().call(command, words)
        if isinstance(answer, Problem):
            return answer
        for key in read_keys(command, words) if self._notes_misses else ():
            if key in keys.before and not keys.before[key].exists:
                log.add("m", "keymiss", key)
        if command.is_write:
            after = {key: _state_of(cell) for key, cell in keys.written.items()}
            for event in events_of(CommandEffects(command, words, keys.before, after, keys.noted)):
                log.add(*event)
        return answer

    def evict(self, rows: Mapping[bytes, bytes]) -> list[bytes]:
        """Evict keys, and note their events."""
        keys = super().evict(rows)
        for key in keys:
            self._log.add("e", "evicted", key)
        return keys

    def _execute(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        logged_bytes = self._log.size_bytes
        try:
            return super()._execute(command, words)
        except CommandError:
            self._log.undo(logged_bytes)  # `call` undoes the expiries, and repeats them
            raise


def _state_of(cell: RowCell) -> KeyPresence:
    return KeyPresence(not cell.is_absent, bool(cell.expiry_ms))
