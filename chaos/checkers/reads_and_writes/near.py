"""Reads that a client served from its own memory (`Operation.near_s`): old, but not too old.

* **Its lease.** The value was the newest one at some moment of the last `near_s` seconds. So the
  read is judged as if it had begun `near_s` earlier.
* **Its session.** The value is not older than what the same session had written or seen. Reads at
  ONE must fulfil the same, so the read is judged as one of those.

In a shared near cache, `near_s` is its `age`, and all its clients form one session.

Such a read proves nothing about what other clients may see. So the other checkers ignore it, except
that its value must have been written.
"""

from collections.abc import Iterable, Iterator

import attrs

from chaos.checkers.key_history import KeyHistory
from chaos.checkers.linearizable import linearizability
from chaos.checkers.reads_and_writes import regularity, resurrection, sessions
from chaos.history.operations import Operation
from chaos.history.violation import NEAR_READS, Violation


def check(history: KeyHistory) -> list[Violation]:
    """Return every read from a near cache that was older than promised."""
    if not _has_near_read(history.operations):
        return []
    by_lease = _with(history, map(_begun_earlier, history.operations))
    found = [
        *regularity.check(by_lease),
        *resurrection.check(by_lease),
        *sessions.check(history),
    ]
    found = [each for each in found if _ends_with_near_read(each)]
    if not found:
        unordered = linearizability.check(by_lease.operations, clock_error_s=history.clock_error_s)
        found = [each for each in unordered if each.undecided or _has_near_read(each.operations)]
    return [
        attrs.evolve(each, property=NEAR_READS, text=f"From a near cache: {each.text}")
        for each in found
    ]


def _has_near_read(operations: Iterable[Operation]) -> bool:
    return any(operation.near_s for operation in operations)


def _ends_with_near_read(violation: Violation) -> bool:
    last = max(violation.operations, key=lambda operation: operation.complete_s)
    return bool(last.near_s)


def _begun_earlier(one: Operation) -> Operation:
    return attrs.evolve(one, invoke_s=one.invoke_s - one.near_s) if one.near_s else one


def _with(history: KeyHistory, operations: Iterator[Operation]) -> KeyHistory:
    in_order = sorted(operations, key=lambda one: one.invoke_s)
    return KeyHistory(history.key, in_order, history.clock_error_s, history.restarts_s)
