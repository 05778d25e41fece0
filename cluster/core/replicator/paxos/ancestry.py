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

    horizon (16 bytes) | ballots of ancestors (16 each), the latest first, one for each boot
        | ordinary stamps of ancestors, the latest first

The horizon is the latest ancestor that was left out, because it is older than any deadline or
because there are too many. For a stamp up to the horizon, it is unknown whether it is an ancestor.
Empty bytes stand for an unknown ancestry.

**Ordinary stamps** are included since a write of another level may have been tried before its key
was found to be a register. That write must not be done a second time if the register was made from
it. A ballot is above the reading of the record that its own record is made from, so no record has
an ancestor of a later reading. A touch keeps its stamp, so the expiry of the first ancestor is
noted, too (`expiry_note`).

A stamp is 8 bytes of clock reading, then 8 bytes of boot id. A new expiry raises the stamp of an
ordinary record a little (a *renewal*), and an eviction raises it by `EVICTED_ABOVE`.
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
"""Coordinators that are remembered; if more of them write one key at a time, the oldest are
dropped."""

ORDINARY_MAX: Final = 4
"""Ordinary entries that are remembered. A register begins with one write and its expiry. More are
added only by writes at level ONE that reach the register later."""

AGE_MAX_MS: Final = 120_000
"""Twice the longest deadline: the proposer of anything older no longer needs to know its
outcome."""

_ROOM: Final = 251
"""A prime below `RENEWALS_MAX`: stamps that are so close belong to one boot."""

UNKNOWN: Final = b""
"""In place of a stamp: the ancestry cannot tell whether a write was done."""

_NO_HORIZON: Final = bytes(STAMP_BYTES)


def ancestry_after(stamp: Stamp, ancestry: bytes) -> bytes:
    """The ancestry of a record that is made from another one.

    Args:
        stamp: of the record that it is made from; empty if there is none.
        ancestry: of that record; empty if it is unknown, or if the record is an ordinary one.
    """
    if not stamp or not is_ballot(stamp):
        return _NO_HORIZON + stamp
    boot = stamp[READING_BYTES:]
    # Usually one coordinator writes the key alone: the only ancestor is a ballot (top bit set) of
    # the same boot, and the new one takes its place.
    if (
        len(ancestry) == 2 * STAMP_BYTES
        and ancestry.endswith(boot)
        and ancestry[STAMP_BYTES:] >= LOWEST_BALLOT
    ):
        return ancestry[:STAMP_BYTES] + stamp
    horizon = ancestry[:STAMP_BYTES] or stamp  # without an ancestry, all before `stamp` is unknown
    oldest_ms = wall_ms_of(stamp) - AGE_MAX_MS
    ballots = [stamp]
    ordinary: list[Stamp] = []
    for at in range(STAMP_BYTES, len(ancestry), STAMP_BYTES):
        each = ancestry[at : at + STAMP_BYTES]
        if each[READING_BYTES:] == boot and is_ballot(each):
            continue  # `stamp` is the latest ancestor of this boot now
        # Only ballots age out. A touch or expire that is under way has the ordinary stamp of its
        # value, however old that is.
        if is_ballot(each):
            kept = ballots
            is_kept = len(ballots) < ANCESTORS_MAX and wall_ms_of(each) >= oldest_ms
        else:
            kept = ordinary
            is_kept = len(ordinary) < ORDINARY_MAX
        if is_kept:
            kept.append(each)
        else:  # it is left out, so the horizon moves up to it
            horizon = max(horizon, ballot(hlc_of(each), boot_of(each)))
    return horizon + b"".join(ballots + ordinary)


def adopting(ancestry: bytes, stamps: Sequence[Stamp]) -> bytes:
    """The ancestry of a record that also includes the ordinary writes with these stamps."""
    at = STAMP_BYTES  # skip the horizon, then the ballots
    while at < len(ancestry) and is_ballot(ancestry[at : at + STAMP_BYTES]):
        at += STAMP_BYTES
    ordinary = stamps_in(ancestry[at:])
    return ancestry[:at] + b"".join(dict.fromkeys([*stamps, *ordinary]))


def latest_of(tried: Collection[Stamp], ancestry: bytes) -> Stamp | None:
    """The latest ancestor among the ballots that one boot has tried.

    Args:
        tried: all ballots that the boot has tried since it last knew the record of the key; one at
            least.
        ancestry: must be known.

    Returns:
        None if none of them is an ancestor. `UNKNOWN` if the ancestry cannot tell.
    """
    boot = next(iter(tried))[READING_BYTES:]
    for at in range(STAMP_BYTES, len(ancestry), STAMP_BYTES):
        each = ancestry[at : at + STAMP_BYTES]
        if each[READING_BYTES:] == boot and is_ballot(each):
            return each if each in tried else None
    horizon = ancestry[:STAMP_BYTES]
    return None if min(tried) > horizon else UNKNOWN


def ordinary_of(tried: Sequence[Stamp], newest: Stamp, ancestry: bytes) -> Stamp | None:
    """The ordinary stamp under which a write was done before its key became a register.

    Ordinary records have no ancestry. So a write may have been read and then replaced by another
    ordinary write, from which the register was made: it must not be written again. If the same boot
    stamped that other write later, both were under way together, and the write counts as done just
    before it. So does a write with a final stamp, which is above all that were complete before.
    Other stamps of two boots do not tell which write began first.

    Args:
        tried: the ordinary stamps under which the write was tried, latest last; one at least.
        newest: the stamp of the newest record of the register, empty if there is none.
        ancestry: of a record made from that newest one; see `ancestry_after`.

    Returns:
        None if the write was not done, and no client can have read it. `UNKNOWN` if the ancestry
        cannot tell.
    """
    # No record has an ancestor of a later reading.
    earlier = [stamp for stamp in tried if newest and hlc_of(stamp) <= hlc_of(newest)]
    if not earlier:
        return None
    for each in _ordinary_in(ancestry):
        for stamp in earlier:
            if is_of(each, stamp):
                # The write is an ancestor. If it is an evicted guess, its own stamp may be below a
                # complete write, so the stamp just below its eviction marker is reported.
                is_evicted = each >= above(stamp, EVICTED_ABOVE) and not is_final(stamp)
                return above(each, by=-1) if is_evicted else stamp
    last = tried[-1]  # a majority has refused the others, so no client has read them
    if last not in earlier:
        return None
    if is_replaced(last, ancestry):
        return _place_before_newer(last, ancestry)
    horizon = ancestry[:STAMP_BYTES]
    return None if hlc_of(last) > hlc_of(horizon) else UNKNOWN


def is_replaced(stamp: Stamp, ancestry: bytes) -> bool:
    """Whether an ordinary ancestor is newer than a record with this stamp, and no renewal of it."""
    return any(each > stamp and not is_of(each, stamp) for each in _ordinary_in(ancestry))


def expiry_note(stamp: Stamp, expiry_ms: int) -> Stamp:
    """The entry for the expiry of an ordinary ancestor: its reading, and the expiry as a boot id.

    It is below the stamp of every write with that reading, so that no other rule depends on it.
    """
    return stamp[:READING_BYTES] + expiry_ms.to_bytes(STAMP_BYTES - READING_BYTES, "big")


def lacks_touch(stamp: Stamp, expiry_ms: int, ancestry: bytes) -> bool:
    """Whether a register was made from the record with this stamp before it had this expiry."""
    entries = _ordinary_in(ancestry)
    least = expiry_note(stamp, expiry_ms)
    return stamp in entries and not any(least <= each < stamp for each in entries)


def _ordinary_in(ancestry: bytes) -> list[Stamp]:
    """The ordinary stamps of an ancestry, the latest first."""
    return [each for each in stamps_in(ancestry[STAMP_BYTES:]) if not is_ballot(each)]


def _place_before_newer(written: Stamp, ancestry: bytes) -> Stamp:
    """The stamp to report for a write that a newer ordinary ancestor has replaced.

    A final stamp stays. A guess may be below a complete write, which the writer's session must not
    read again. So it is placed just below a later write of the same boot. Without one the result is
    `UNKNOWN`: the newer write may have been first.
    """
    if is_final(written):
        return written
    for each in _ordinary_in(ancestry):
        if hlc_of(each) > hlc_of(written) and _is_renewal(boot_of(each) - boot_of(written)):
            return just_below(each, written, _ROOM)
    return UNKNOWN


def is_of(stamp: Stamp, written: Stamp) -> bool:
    """Whether an ordinary stamp is that of a write, or of the same write with another expiry."""
    return _is_renewal(int.from_bytes(stamp, "big") - int.from_bytes(written, "big"))


def _is_renewal(raised_by: int) -> bool:
    """Whether new expiries, an eviction, or nothing at all raise a stamp by this much."""
    return 0 <= raised_by < 2 * EVICTED_ABOVE and raised_by % EVICTED_ABOVE <= RENEWALS_MAX
