"""What each actor of a node takes from the others, and the typed refs that lead to them.

mypy refuses a message that is not in the inbox of its receiver. It also refuses an actor that has
no handler for a message of its inbox. An actor adds its own timers to the inbox in its own module.
"""

from collections.abc import Callable, Collection
from typing import Any, Self, TypeAlias

import attrs

from actors import Ref
from cluster.core.journal.flushes import ChangesSaved, ChangesToSave, JournalQuestion
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.services.messages.anti_entropy import Burst, DigestHeard, MarkDirty, SyncNow
from cluster.services.messages.failure_detector import (
    ForgetMember,
    IsDegraded,
    Leave,
    LinkTo,
    MemberVerdict,
    ProbeNow,
    SwimHeard,
)
from cluster.services.messages.front_door import (
    BootProven,
    Bound,
    DisconnectClients,
    Drain,
    GetClientAddresses,
    GetClients,
    GetHotKeys,
    KeysUsed,
    PeerConnection,
    RootsChanged,
    ShakinessChanged,
)
from cluster.services.messages.hint_queue import GetHints, HintsHeld, WaitDrained
from cluster.services.messages.history import GetHistory
from cluster.services.messages.journal import GetJournal
from cluster.services.messages.link import (
    GetIntroduction,
    LinkDown,
    LinkFails,
    LinkIsSelf,
    LinkUp,
    NodeIdTaken,
)
from cluster.services.messages.peers import (
    ChannelsHeard,
    GetMembers,
    GetUnreachable,
    MembersChanged,
    MembersHeard,
    OrderedHeard,
    PeerNews,
    PeerProgress,
    PeersReset,
    PeerUp,
    ReplyOverdue,
    SeedsFound,
    SeedStandsFor,
)
from cluster.services.messages.rebalancer import (
    LookUpRoots,
    MergePage,
    PageMerged,
    PartitionsJudged,
    PartitionsPulled,
    PullPartitions,
    RootsFound,
    SubscribeToPulls,
    TransferHeard,
)
from cluster.services.messages.replicator import (
    AcknowledgeLoss,
    BootsKnown,
    ClientBatch,
    ClientGone,
    ComparedEqual,
    CountKeys,
    Deliver,
    Delivered,
    DigestQuestion,
    FindLargeKeys,
    Followed,
    GetDigests,
    GetEvictions,
    GetPurging,
    GetRecord,
    GetRecovery,
    GetReplicatorStatistics,
    GetRootSums,
    GetSlowRequests,
    MergeRecords,
    Missed,
    PeerBatch,
    ScanKeys,
    UncertainWrites,
    WaitIdle,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import (
    CancelChange,
    ChangeRing,
    FrameObserved,
    GetRing,
    MemberMet,
    ReturnToRing,
    RingAsked,
    RingChanged,
    RingHeard,
    TargetProgress,
    VoteCast,
    VoteHeard,
    WaitRingHeard,
)

# --------------------------------------------------------------------------- the six subsystems

ToRingKeeper: TypeAlias = (
    # From this node.
    PeerNews
    | Bound
    | MemberMet
    | TargetProgress
    | ChangesSaved
    | Republish[RingChanged]
    # From peers.
    | FrameObserved
    | RingHeard
    | RingAsked
    | VoteHeard
    # Requests.
    | GetRing
    | ChangeRing
    | ReturnToRing
    | CancelChange
    | WaitRingHeard
)

ToReplicator: TypeAlias = (
    # From clients and peers.
    ClientBatch
    | ClientGone
    | Followed
    | PeerBatch
    | BootProven
    # About peers and ring.
    | PeerNews
    | PeerProgress
    | RingChanged
    | Republish[RingHeard]
    # From the hint queue and anti-entropy.
    | Deliver
    | DigestQuestion
    | GetRootSums
    | MergeRecords
    | ComparedEqual
    # From the rebalancer.
    | SubscribeToPulls
    | LookUpRoots
    | MergePage
    | PartitionsPulled
    # For the journal.
    | JournalQuestion
    | ChangesSaved
    | VoteCast
    | RootsChanged
    # From the ports, and for people who look in.
    | SlowRequest
    | GetSlowRequests
    | GetRecord
    | ScanKeys
    | CountKeys
    | FindLargeKeys
    | GetDigests
    | GetEvictions
    | GetPurging
    | GetRecovery
    | GetReplicatorStatistics
    | AcknowledgeLoss
    | WaitIdle
)

ToHintQueue: TypeAlias = (
    PeerNews
    | PeerProgress
    | RingChanged
    | Missed
    | Delivered
    | GetHints
    | WaitDrained
    | Republish[HintsHeld]
)

ToFailureDetector: TypeAlias = (
    LinkTo
    | ForgetMember
    | PeersReset
    | RingChanged
    | SwimHeard
    | ProbeNow
    | PeerProgress
    | Leave
    | IsDegraded
    | Republish[MemberVerdict]
)

ToAntiEntropy: TypeAlias = (
    PeerNews
    | RingChanged
    | DigestHeard
    | PeerProgress
    | Delivered
    | HintsHeld
    | MarkDirty
    | Missed
    | UncertainWrites
    | Burst
    | SyncNow
)

ToRebalancer: TypeAlias = (
    PeerNews
    | PeerProgress
    | PullPartitions
    | TransferHeard
    | RootsFound
    | PageMerged
    | PartitionsJudged
)

# --------------------------------------------------------------------------- the other actors

ToPeers: TypeAlias = (
    # From its links.
    LinkUp
    | LinkDown
    | LinkIsSelf
    | LinkFails
    | NodeIdTaken
    # From other actors.
    | Bound
    | PeerConnection
    | RootsChanged
    | MembersHeard
    | MemberVerdict
    | ReplyOverdue
    | SeedStandsFor
    | SeedsFound
    | RingChanged
    | Republish[PeerUp]
    # Requests.
    | GetIntroduction
    | GetMembers
    | GetUnreachable
)

ToJournal: TypeAlias = ChangesToSave | GetJournal | Republish[ChangesSaved]

ToFrontDoor: TypeAlias = (
    PeerNews
    | RingChanged
    | RootsChanged
    | ShakinessChanged
    | BootsKnown
    | KeysUsed
    | Republish[Bound]
    # Requests.
    | Drain
    | DisconnectClients
    | GetHotKeys
    | GetClients
    | GetClientAddresses
)

# The actors of the wings take more than the store sends them. Each wing has their whole inboxes.

StoreToOrdered: TypeAlias = PeerNews | PeerProgress | RingChanged | OrderedHeard | Drain
StoreToRedisPort: TypeAlias = (
    MembersChanged | ChannelsHeard | PeerProgress | Drain | GetClients | GetSlowRequests
)


@attrs.frozen(kw_only=True)
class NodeRefs:
    """The actors of one node, by their names in its tree. None stands for one that is switched off.

    A ref is valid before its actor has started, and after it has ended.
    """

    ring_keeper: Ref[ToRingKeeper]
    replicator: Ref[ToReplicator]
    hint_queue: Ref[ToHintQueue] | None
    failure_detector: Ref[ToFailureDetector] | None
    anti_entropy: Ref[ToAntiEntropy] | None
    rebalancer: Ref[ToRebalancer]

    peers: Ref[ToPeers]
    journal: Ref[ToJournal] | None
    front_door: Ref[ToFrontDoor]

    ordered: Ref[StoreToOrdered]
    resp: Ref[StoreToRedisPort] | None
    control: Ref[ChannelsHeard]
    http: Ref[MembersChanged] | None
    history: Ref[GetHistory] | None

    @classmethod
    def found_by(cls, find: Callable[[str], Ref[Any]], absent: Collection[str]) -> Self:
        """Look up each actor once, except those that are switched off."""
        names = attrs.fields_dict(cls)
        refs: dict[str, Any] = {name: None if name in absent else find(name) for name in names}
        return cls(**refs)
