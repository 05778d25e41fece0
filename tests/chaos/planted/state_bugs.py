"""Planted bugs that let nodes evict state."""

from unittest.mock import patch

from cluster.client.methods import data
from cluster.core.messages.operations import AtomicKind, Purpose
from cluster.core.replicator.paxos import atomic
from cluster.core.reserved_keys import database_of
from cluster.core.storage import protection, table
from cluster.redis.core import register_steps


def _also_evicting(may_go):
    def must_keep(databases, key, record):
        return protection.must_keep(databases, key, record) and not may_go(databases, key, record)

    return patch.object(table, "must_keep", must_keep)


def a_plain_write_turns_state_into_cache():
    """Only the last write of a key decides."""
    marked = atomic._marked

    def as_if_absent(step, held, after, wall_ms):
        return marked(step, None if step.act is atomic.Act.SET else held, after, wall_ms)

    return patch.object(atomic, "_marked", as_if_absent)


def long_state_is_evicted():
    """The length of a value decides, as in 0.11.0."""
    return _also_evicting(lambda _databases, _key, record: len(record) > 500)


def a_flood_of_state_is_evicted():
    """State is evicted rather than refused, as in 0.9.0."""
    return _also_evicting(lambda *_: True)


def database_0_is_declared_for_all_clients():
    """`--resp-evict 0` also applies to the state of the Python client."""
    return _also_evicting(lambda databases, key, _record: database_of(key) in databases)


def redis_commands_write_cache():
    """`SET NX`, `HSET` and the like count as plain writes."""
    return patch.object(register_steps, "modifies", lambda _: False)


def scripts_write_cache():
    """A `SET` counts as plain even in a script or after `WATCH`."""
    purpose = register_steps._purpose
    return patch.object(register_steps, "_purpose", lambda *given: purpose(*given[:-1], False))


def a_replace_keeps_cache():
    """`replace` and `update` count as plain writes."""
    declared = atomic.declared_purpose

    def unless_replace(request, condition):
        is_replace = request.kind in (AtomicKind.REPLACE, AtomicKind.UPDATE)
        return Purpose.UNCHANGED if is_replace else declared(request, condition)

    return patch.object(atomic, "declared_purpose", unless_replace)


def set_ignores_evictable():
    """`set(evictable=False)` writes cache."""
    return patch.object(data, "_declare", lambda *_: None)
