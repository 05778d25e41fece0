"""A fill stores keys that have no value, without making them registers. Restores use it.

Invariant: a fill never replaces a concurrent write. It reads at QUORUM, and then stamps its value
just above what it found, or else earlier than any write that can still be in flight.

Example: at 100 s, a fill finds no record and writes with the stamp 35 s. A `set` stamped 99 s wins
at every owner, whichever arrives first. If the fill finds a tombstone from 90 s, it raises only
that stamp's boot id, so a `set` that beats the tombstone beats the fill too. If it meets a register
or a promise, it continues as an atomic `add`.

A fill is not a lock: two concurrent fills can both report success.
"""

from typing import Final

from cluster.core.messages.operations import Origin
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.paxos.intake import StepIntake
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.storage.clock import (
    EVICTED_ABOVE,
    RENEWALS_MAX,
    STAMP_BYTES,
    above,
    hlc_of,
    is_ballot,
    stamp,
)
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS
from cluster.core.storage.record import is_visible
from cluster.core.values import COUNTER_BITS, Stamp

_FILL_IDS: Final = range(1 << 48, 1 << 55, 2 * EVICTED_ABOVE)
"""These replace the boot id, to tell fills apart. They lie between expiry notes (`ancestry`) and
real boot ids, and leave room for renewals."""

_RAISES: Final = range(RENEWALS_MAX + 1, 4096)
"""These are added to the boot id of a recent record, to tell fills apart. They exceed its renewals,
and stay below the ids of nodes that booted in a later millisecond, with few exceptions."""


def write_absent(
    request: PendingRequest, time: BatchTime, writes: WriteCoordinator, intake: StepIntake
) -> None:
    """Write the unsent records of a fill for which its read has found no value."""
    started_ms = time.wall_ms_at(request.started)
    backdated = max(1, started_ms - MESSAGE_LIFETIME_MS) << COUNTER_BITS
    written: dict[int, bytes] = {}
    for index, (found, record) in enumerate(zip(request.records, request.unsent, strict=True)):
        if request.has_failed(index) or (found and is_visible(found, started_ms)):
            continue
        request.records[index] = None
        if found and is_ballot(found):
            intake.continue_as_register(request, index, record)
        else:
            written[index] = _stamp_over(found, backdated, request.chain) + record[STAMP_BYTES:]
    request.restamped = {index: record[:STAMP_BYTES] for index, record in written.items()}
    if written:
        writes.submit_some(request, written, WriteKind.FINAL, Origin.WRITE_BACK)


def _stamp_over(found: bytes | None, backdated: int, chain: int) -> Stamp:
    """Return a stamp that beats the record that was found, but no write that is still in flight."""
    fill_id = _FILL_IDS[chain % len(_FILL_IDS)]
    if not found or hlc_of(found) < backdated:
        return stamp(backdated, fill_id)
    if is_watermark(found):  # it already beats every write with its reading
        return stamp(hlc_of(found) + 1, fill_id)
    return above(found, _RAISES[chain % len(_RAISES)])
