"""Ancestry: the earlier writes from which a register's record was derived.

Invariant: an operation is proposed again only if the ancestry proves that no earlier attempt took
effect. If the ancestry cannot tell, the outcome is reported as unknown.

Example: n1 increments a counter from 5 to 6, but only one owner accepts before n2 prepares a higher
ballot. If n2 finds the 6, it writes 7 and lists n1's ballot as an ancestor. n1 sees this in its
next prepare (`latest_of`) and answers 6 without incrementing again. If n2 built on the 5 instead,
n1's ballot is not listed, and n1 repeats the increment.

Each record is derived from one other, so its ancestors form a chain. A coordinator has one proposal
per key at a time, so only the latest ancestor from each boot matters. An ancestry therefore needs
one stamp per recent coordinator, however many writes there were:

    horizon (16 bytes) | ancestor ballots (16 bytes each), latest first, one per boot
        | ordinary ancestor stamps, latest first

The horizon is the latest ancestor that was dropped, because it was older than any deadline or there
were too many. A stamp at or below the horizon may or may not be an ancestor. An empty byte string
means that the ancestry is unknown.

**Ordinary stamps** are included because a write at another level may have been attempted before its
key turned out to be a register. If the register was derived from that write, it must not be applied
again. A ballot's reading is above that of the record on which it builds, so no record has an
ancestor with a later reading. A touch keeps its stamp, so the first ancestor's expiry is also
recorded (`expiry_note`).

A stamp is an 8-byte clock reading followed by an 8-byte boot id. A new expiry raises the stamp of
an ordinary record slightly (a *renewal*), and an eviction raises it by `EVICTED_ABOVE`.
"""

from collections.abc import Collection, Sequence
from typing import Final

from cluster.core.storage.clock import (
    EVICTED_ABOVE,
    LOWEST_BALLOT,
    READING_BYTES,
    RENEWALS_MAX,
    STAMP_BYTES,
    above,
    ballot,
    boot_of,
    hlc_of,
    is_ballot,
    is_final,
    just_below,
    stamps_in,
    wall_ms_of,
)
from cluster.core.types import Stamp

ANCESTORS_MAX: Final = 16
"""Maximum number of coordinators in an ancestry. The oldest are dropped first."""

ORDINARY_MAX: Final = 4
"""Maximum number of ordinary entries. A register starts with one write and its expiry note. Only
writes at ONE that reach the register late add more.
"""

AGE_MAX_MS: Final = 120_000
"""Twice the longest request timeout. No proposer still needs the outcome of an older write."""

_ROOM: Final = 251
"""A prime below `RENEWALS_MAX`. Stamps that are this close belong to the same boot."""

UNKNOWN: Final = b""
"""Returned instead of a stamp if the ancestry cannot tell whether a write took effect."""

_NO_HORIZON: Final = bytes(STAMP_BYTES)


def ancestry_after(stamp: Stamp, ancestry: bytes) -> bytes:
    """Return the ancestry of a record that is derived from a parent record.

    Args:
        stamp: the parent's stamp, or empty if there is no parent.
        ancestry: the parent's ancestry, or empty if it is unknown or the parent is not a register.
    """
    if not stamp or not is_ballot(stamp):
        return _NO_HORIZON + stamp
    boot = stamp[READING_BYTES:]
    # Fast path for a key with a single coordinator: the only ancestor is a ballot (top bit set)
    # from the same boot, and the new ballot replaces it.
    if (
        len(ancestry) == 2 * STAMP_BYTES
        and ancestry.endswith(boot)
        and ancestry[STAMP_BYTES:] >= LOWEST_BALLOT
    ):
        return ancestry[:STAMP_BYTES] + stamp
    horizon = ancestry[:STAMP_BYTES] or stamp  # an empty ancestry leaves earlier writes unknown
    oldest_ms = wall_ms_of(stamp) - AGE_MAX_MS
    ballots = [stamp]
    ordinary: list[Stamp] = []
    for at in range(STAMP_BYTES, len(ancestry), STAMP_BYTES):
        each = ancestry[at : at + STAMP_BYTES]
        if each[READING_BYTES:] == boot and is_ballot(each):
            continue  # `stamp` is now this boot's latest ancestor
        # Only ballots age out, because a touch or expire in progress uses its value's ordinary
        # stamp, however old that is.
        if is_ballot(each):
            kept = ballots
            is_kept = len(ballots) < ANCESTORS_MAX and wall_ms_of(each) >= oldest_ms
        else:
            kept = ordinary
            is_kept = len(ordinary) < ORDINARY_MAX
        if is_kept:
            kept.append(each)
        else:  # drop the entry, and raise the horizon to cover it
            horizon = max(horizon, ballot(hlc_of(each), boot_of(each)))
    return horizon + b"".join(ballots + ordinary)


def adopting(ancestry: bytes, stamps: Sequence[Stamp]) -> bytes:
    """Return the ancestry with the given ordinary stamps added."""
    at = STAMP_BYTES  # skip the horizon, then the ballots
    while at < len(ancestry) and is_ballot(ancestry[at : at + STAMP_BYTES]):
        at += STAMP_BYTES
    ordinary = stamps_in(ancestry[at:])
    return ancestry[:at] + b"".join(dict.fromkeys([*stamps, *ordinary]))


def latest_of(tried: Collection[Stamp], ancestry: bytes) -> Stamp | None:
    """Return the latest ancestor among the ballots that one boot has tried.

    Args:
        tried: all ballots that the boot has tried since it last knew the key's record. There must
            be at least one.
        ancestry: the ancestry to search, which must not be empty.

    Returns:
        That ballot, None if no tried ballot is an ancestor, or `UNKNOWN` if this is undecidable.
    """
    boot = next(iter(tried))[READING_BYTES:]
    for at in range(STAMP_BYTES, len(ancestry), STAMP_BYTES):
        each = ancestry[at : at + STAMP_BYTES]
        if each[READING_BYTES:] == boot and is_ballot(each):
            return each if each in tried else None
    horizon = ancestry[:STAMP_BYTES]
    return None if min(tried) > horizon else UNKNOWN


def ordinary_of(tried: Sequence[Stamp], newest: Stamp, ancestry: bytes) -> Stamp | None:
    """Return the ordinary stamp under which a write took effect before its key became a register.

    Ordinary records have no ancestry. A write may therefore have been read, and then replaced by
    another ordinary write from which the register was derived. It must not be applied again. If the
    same boot stamped the other write later, the two were concurrent, and this write is ordered just
    before it. The same applies to a write with a final stamp, which is above all earlier completed
    writes. In other cases, stamps from different boots do not show which write started first.

    Args:
        tried: the ordinary stamps under which the write was tried, latest last. Must not be empty.
        newest: the stamp of the register's newest record, or empty if there is none.
        ancestry: the ancestry of a record derived from the newest one; see `ancestry_after`.

    Returns:
        The stamp, or None if the write had no effect and no client can have read it, or `UNKNOWN`
        if the ancestry cannot tell.
    """
    # No record has an ancestor with a later reading.
    earlier = [stamp for stamp in tried if newest and hlc_of(stamp) <= hlc_of(newest)]
    if not earlier:
        return None
    for each in _ordinary_in(ancestry):
        for stamp in earlier:
            if is_of(each, stamp):
                # The write is an ancestor. If it is an evicted guess, its stamp may be below that
                # of a completed write, so report the stamp just below its eviction marker.
                is_evicted = each >= above(stamp, EVICTED_ABOVE) and not is_final(stamp)
                return above(each, by=-1) if is_evicted else stamp
    last = tried[-1]  # a majority refused the earlier stamps, so no client has read them
    if last not in earlier:
        return None
    if is_replaced(last, ancestry):
        return _place_before_newer(last, ancestry)
    horizon = ancestry[:STAMP_BYTES]
    return None if hlc_of(last) > hlc_of(horizon) else UNKNOWN


def is_replaced(stamp: Stamp, ancestry: bytes) -> bool:
    """Return whether an ordinary ancestor is newer than `stamp`, and is not a renewal of it."""
    return any(each > stamp and not is_of(each, stamp) for each in _ordinary_in(ancestry))


def expiry_note(stamp: Stamp, expiry_ms: int) -> Stamp:
    """Return the entry for an ordinary ancestor's expiry, which replaces the boot id in its stamp.

    The entry sorts below every real stamp with that reading, so it does not affect the other rules.
    """
    return stamp[:READING_BYTES] + expiry_ms.to_bytes(STAMP_BYTES - READING_BYTES, "big")


def lacks_touch(stamp: Stamp, expiry_ms: int, ancestry: bytes) -> bool:
    """Return whether a register was derived from a record before that record got `expiry_ms`."""
    entries = _ordinary_in(ancestry)
    least = expiry_note(stamp, expiry_ms)
    return stamp in entries and not any(least <= each < stamp for each in entries)


def _ordinary_in(ancestry: bytes) -> list[Stamp]:
    """Return the ordinary stamps in an ancestry, latest first."""
    return [each for each in stamps_in(ancestry[STAMP_BYTES:]) if not is_ballot(each)]


def _place_before_newer(written: Stamp, ancestry: bytes) -> Stamp:
    """Return the stamp to report for a write that a newer ordinary ancestor has replaced.

    A final stamp is reported as is. A guess may be below a completed write, which the writer's
    session must not read again, so it is placed just below a later write from the same boot. If
    there is none, the result is `UNKNOWN`, because the newer write may have come first.
    """
    if is_final(written):
        return written
    for each in _ordinary_in(ancestry):
        if hlc_of(each) > hlc_of(written) and _is_renewal(boot_of(each) - boot_of(written)):
            return just_below(each, written, _ROOM)
    return UNKNOWN


def is_of(stamp: Stamp, written: Stamp) -> bool:
    """Return whether `stamp` belongs to the write `written`, possibly renewed or evicted."""
    return _is_renewal(int.from_bytes(stamp, "big") - int.from_bytes(written, "big"))


def _is_renewal(raised_by: int) -> bool:
    """Return whether a stamp difference is zero, or is explained by renewals and an eviction."""
    return 0 <= raised_by < 2 * EVICTED_ABOVE and raised_by % EVICTED_ABOVE <= RENEWALS_MAX
