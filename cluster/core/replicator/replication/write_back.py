"""Write-back: sends the records that a read found to owners that lack them.

A record that a guarantee depends on is written to a write quorum before the read answers. All other
missing records are repaired in the background (`read_repair`).
"""

from cluster.core.messages.operations import Origin
from cluster.core.replicator.common.request import RequestPart
from cluster.core.replicator.common.sizes import pieces
from cluster.core.replicator.replication.follow_ups import PushRecords
from cluster.core.replicator.replication.quorum import ReadOutcome, ReadRound, locate
from cluster.core.types import Level


def write_backs(read: ReadRound, outcome: ReadOutcome, bytes_max: int) -> list[PushRecords]:
    """Return the pushes that copy a read's records to a write quorum. The read waits for them."""
    pushes = []
    records = [record or b"" for record in outcome.records]  # absent keys are never written
    for holders, positions in outcome.write_back.items():
        acked = [read.answers[node] for node in holders]
        for some, _ in pieces(positions, read.keys, records, bytes_max):
            push = PushRecords(
                read.owners,
                [read.keys[position] for position in some],
                [records[position] for position in some],
                read.deadline,
                need=read.write_quorum,
                origin=Origin.WRITE_BACK,
                acked=acked,
                parts=[_wait_for(read, position, start) for start, position in enumerate(some)],
                joint=None if read.joint is None else read.joint.at_level(Level.QUORUM),
            )
            pushes.append(push)
    return pushes


def _wait_for(read: ReadRound, position: int, start: int) -> RequestPart:
    """Make a key's request wait for the write-back, in which the key has position `start`."""
    part, index = locate(read, position)
    if not part.open:  # the request has already timed out
        return RequestPart(part.request, start, (index,), open=False)
    return part.request.open_part(start, (index,))
