"""A fill stores keys that have no value, without making them registers. Restores use it.

Invariant: a fill never replaces a concurrent write. It reads at QUORUM, and then stamps its value
earlier than any write that can still be in flight.

Example: at 100 s, a fill finds no record, or a tombstone from 20 s, and writes with the stamp 35 s.
A `set` stamped 99 s wins at every owner, whichever arrives first. If the fill finds a tombstone
from 90 s, no unique stamp is certain to lie between that tombstone and the next write. The fill
then continues as an atomic `add`, as it does when it meets a register or a promise.

A fill is not a lock: two concurrent fills can both report success.
"""

from typing import Final

from cluster.core.messages.operations import Origin
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.paxos.intake import StepIntake
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.storage.clock import EVICTED_ABOVE, STAMP_BYTES, hlc_of, is_ballot, stamp
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS
from cluster.core.storage.record import is_visible
from cluster.core.types import COUNTER_BITS, BootId, hash_of

_FILL_IDS: Final = range(1 << 48, 1 << 55, 2 * EVICTED_ABOVE)
"""Ids that replace the boot id in stamps, to distinguish fills. They lie between expiry notes
(`ancestry`) and real boot ids, and are spaced to leave room for renewals.
"""


def write_absent(
    request: PendingRequest, time: BatchTime, writes: WriteCoordinator, intake: StepIntake
) -> None:
    """Write a fill's records for the keys that its read found to be absent."""
    started_ms = time.wall_ms_at(request.started)
    backdated = max(1, started_ms - MESSAGE_LIFETIME_MS) << COUNTER_BITS
    fill_id = _fill_id(request.chain)
    written: dict[int, bytes] = {}
    for index, (found, record) in enumerate(zip(request.records, request.unsent, strict=True)):
        if request.has_failed(index) or (found and is_visible(found, started_ms)):
            continue
        request.records[index] = None
        if _needs_register(found, backdated):
            intake.continue_as_register(request, index, record)
        else:
            # A watermark may be recent, but it already supersedes every write with its reading.
            reading = max(backdated, hlc_of(found) + 1) if found else backdated
            written[index] = stamp(reading, fill_id) + record[STAMP_BYTES:]
    request.restamped = {index: record[:STAMP_BYTES] for index, record in written.items()}
    if written:
        writes.submit_some(request, written, WriteKind.FINAL, Origin.WRITE_BACK)


def _needs_register(found: bytes | None, backdated: int) -> bool:
    """Return whether `found` is a register, or a stamp above it could beat a write in flight."""
    if not found:
        return False
    return is_ballot(found) or (hlc_of(found) >= backdated and not is_watermark(found))


def _fill_id(chain: int) -> BootId:
    """Hash a trace id to a fill id, because owners never reconcile records with equal stamps."""
    return _FILL_IDS[hash_of(b"%d" % chain) % len(_FILL_IDS)]
