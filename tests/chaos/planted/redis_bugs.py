"""Known bugs of the Redis port, planted one at a time; see `bugs`. Most were in release 0.1.0."""

from contextlib import contextmanager
from math import inf
from unittest.mock import patch

from cluster.redis.channels import Channels
from cluster.redis.core.commands import calls
from cluster.redis.core.commands.bits import bitmaps, fields
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.port import batches
from cluster.redis.port.records.own_replica import LocalReads
from cluster.redis.port.records.repeats import RepeatGuard
from cluster.redis.port.transactions import commands, execution, watches
from cluster.redis.port.transactions.commands import TransactionCommands
from cluster.redis.port.transactions.plan import Keyless


def watch_guards_no_write():
    """Watched keys are compared before the write, and not by it."""

    def unguarded(store, calls, value_max, _):
        return batches.execute_each(store, calls, value_max, {})

    return patch.object(execution, "execute_each", unguarded)


@contextmanager
def watch_misses_a_value_that_is_gone():
    """All absent keys have the same version."""
    version_of = calls.version_of

    def blind(record, wall_ms):
        version = version_of(record, wall_ms)
        return calls.condition_of(version) if calls.is_absent(version) else version

    with patch.object(calls, "version_of", blind), patch.object(watches, "version_of", blind):
        yield


def messages_go_first():
    """A transaction publishes its messages before it writes."""
    run = TransactionCommands._run

    async def early(self, plan, watched, room):
        entries = plan.parts[0].entries
        for at, entry in enumerate(entries):
            if isinstance(entry, Keyless):
                entries[at] = commands.Answered(await self._answer(entry, self._services, room))
        return await run(self, plan, watched, room)

    return patch.object(TransactionCommands, "_run", early)


def pipelines_are_repeated_after_a_write():
    """Each key of a pipeline fails by itself with CLUSTERDOWN, whatever the others have done."""
    return patch.object(RepeatGuard, "may_be_repeated", lambda *_, **__: True)


def subscribers_stay():
    """A node that has missed messages keeps its subscribers."""
    return patch.object(Channels, "cut_off", lambda *_: None)


def scripts_write_on_any_value():
    """A script writes although its key has changed since it ran."""
    return patch.object(execution, "version_of", lambda *_: b"")


def own_replica_forgets_writes():
    """The own replica answers READONLY clients though it lacks what they have written."""
    return patch.object(LocalReads, "wrote", lambda *_: None)


def lost_watches_are_forgotten():
    """A client that has lost its watched keys for lack of room executes its transaction."""
    drop = TransactionCommands._drop

    def forgetful(self):
        drop(self)
        self._watch.until = inf

    return patch.object(TransactionCommands, "_drop", forgetful)


def dropped_commands_count_as_done():
    """A transaction that has lost a SET for lack of room still runs, and answers OK for it."""

    def queue(self, command, words, size_bytes):
        if not self._reservation.grow(size_bytes) and command.name == "set":
            command, words = COMMANDS["unwatch"], [b"unwatch"]
        self._queued.commands.append((command, words))

    return patch.object(TransactionCommands, "_queue", queue)


def _on_empty_string(cell, bit_count, changes=bitmaps.BitChanges):
    if bit_count:  # it writes
        cell.put(b"")
    return changes(cell, bit_count)


def setbit_forgets_other_bits():
    """SETBIT begins with an empty string."""
    return patch.object(bitmaps, "BitChanges", _on_empty_string)


def bitfield_forgets_other_bits():
    """BITFIELD begins with an empty string."""
    return patch.object(fields, "BitChanges", _on_empty_string)
