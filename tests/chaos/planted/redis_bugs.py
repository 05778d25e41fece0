"""Known bugs of the Redis port, planted one at a time; see `bugs`. Most were in release 0.1.0."""

from contextlib import contextmanager
from unittest.mock import patch

from cluster.core.redis import calls
from cluster.gateway.control.channels import Channels
from cluster.gateway.redis import batches
from cluster.gateway.redis.records.own_copy import LocalReads
from cluster.gateway.redis.records.repeats import RepeatGuard
from cluster.gateway.redis.transactions import commands, execution, watches
from cluster.gateway.redis.transactions.commands import TransactionCommands
from cluster.gateway.redis.transactions.execution import Execution
from cluster.gateway.redis.transactions.plan import Keyless


def watch_guards_no_write():
    """Watched keys are compared before the write, and not by it."""

    def unguarded(store, calls, value_max, _):
        return batches.execute_each(store, calls, value_max, {})

    return patch.object(execution, "execute_each", unguarded)


def nil_after_a_write():
    """EXEC answers nil if a watched key has changed, though another one is written."""
    stop = Execution._stop

    def forgetful(self, why):
        self._has_written = False
        return stop(self, why)

    return patch.object(Execution, "_stop", forgetful)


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


def own_copy_forgets_writes():
    """The own copy answers READONLY clients though it lacks what they have written."""
    return patch.object(LocalReads, "wrote", lambda *_: None)
