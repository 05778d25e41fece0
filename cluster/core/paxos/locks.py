"""Notes in the stamp of a value whether it is a lock, so that eviction can spare it.

A writer says so by its operation. It *takes* a lock by storing a token only if the key is absent:
by `add`, `SET NX`, `SETNX`, or by a script that has found the key absent. The value stays a lock
while it is renewed, or replaced on a condition. All other writes store no lock: sets, counters, the
results of loads, and values that are too long for a token.

The note is a part of the value's own stamp (`clock.lock_stamp`), which the record carries beside
its ballot (`record.KEPT`). So nodes of every release store it, pass it on, and keep it when they
write the register again. `record.is_lock` reads it.
"""

from collections.abc import Sequence

from cluster.core.redis.calls import Call, is_absent
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, lock_stamp, no_lock_stamp


def noted(record: bytes, *, is_lock: bool) -> bytes:
    """The record that a step has just made, with the note that it needs, if any."""
    if is_lock and rec.is_token(record):
        return lock_stamp(record) + record[STAMP_BYTES:]
    if rec.is_lock_of_release_0_4(record):
        return no_lock_stamp(record) + record[STAMP_BYTES:]
    return record


def is_renewal(held: bytes, after: bytes) -> bool:
    """Whether a write leaves the token of a held lock as it is."""
    return rec.is_lock(held) and rec.body_of(held) == rec.body_of(after)


def keeps_lock(held: bytes, after: bytes, calls: Sequence[Call], version: bytes | None) -> bool:
    """Whether calls renew a held lock, or give it a new token on the condition that it is there."""
    if is_renewal(held, after):
        return True
    return rec.is_lock(held) and _sets_on_condition(calls, b"XX", has_checked=bool(version))


def takes_lock(calls: Sequence[Call], version: bytes | None) -> bool:
    """Whether calls set a key only if it is absent; `version` is as in `calls.body_of_calls`."""
    has_found_absent = version is not None and is_absent(version)
    has_setnx = any(name == b"setnx" for name, *_ in calls)
    return has_setnx or _sets_on_condition(calls, b"NX", has_checked=has_found_absent)


def _sets_on_condition(calls: Sequence[Call], option: bytes, *, has_checked: bool) -> bool:
    """Whether a call is a `SET` with this option, or any set after the key was checked."""
    for name, *arguments in calls:
        if name == b"set" and option in map(bytes.upper, arguments[1:]):
            return True
        if has_checked and name in (b"set", b"setex", b"psetex"):
            return True
    return False
