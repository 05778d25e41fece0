"""Messages to anti-entropy: which replicas may differ, and what peers have answered."""

import attrs

from actors import Request
from cluster.core.messages.digests import Compared, DigestReply, RecordsReply


@attrs.frozen
class DigestHeard:
    """Tells `anti_entropy` what another owner has answered or reported about its replicas."""

    sender: str
    boot: int
    message: DigestReply | RecordsReply | Compared
    clock: int = 0
    """The last clock reading in a frame of the sender; see `core.owners.peer_journals`."""


@attrs.frozen
class Burst:
    """Tells `anti_entropy` that a burst of writes has begun or ended.

    In a burst, a node gets more changes in about 4 s than it has records; see
    `core.storage.merkle`.
    """

    goes_on: bool


@attrs.frozen
class MarkDirty:
    """Tells `anti_entropy` that a peer may lack writes in these partitions.

    No hint covers those writes. Partitions that this node or the peer does not own are ignored.
    """

    node_id: str
    partitions: tuple[int, ...]


@attrs.frozen
class SyncRow:
    """The result of a requested comparison with one peer.

    Attributes:
        node: the peer.
        outcome: how the session ended (see `comparison.SessionResult`); or `unreachable`, or
            `under way`.
        reason: why the comparison was not completed.
        divergent: keys whose record was older or missing at one of the two nodes.
        pulled: records that this node lacked.
        pushed: records that the peer lacked.
        took_s: seconds.
    """

    node: str
    outcome: str
    reason: str = ""
    divergent: int = 0
    pulled: int = 0
    pushed: int = 0
    took_s: float = 0.0


@attrs.frozen
class SyncNow(Request["list[SyncRow]"]):
    """Asks `anti_entropy` to compare with all peers now; it answers after `wait_s` at the latest.

    Comparisons that are not complete by then continue.
    """

    wait_s: float
