"""Decides whether a replica may vote after it was pulled from only a majority of its owners.

Invariant: a replica votes only if no write acknowledged at QUORUM can be missing, or if the absent
owners that may have such writes are fenced. A write that was lost can therefore never reappear.

Example: three owners lose power, and only n1 and n2 restart. In the last second, n1 and n3 may have
acknowledged a write that only n3 saved. `decide` first returns `MustWait` and names n3. Once both
nodes have saved a fence for n3, it returns `MayVote` with a possible loss, and n3 will discard its
replica when it returns. If n1 and n2 had shut down cleanly, they could vote without a fence.

docs/protocol/full-stop.md defines the terms. With W as a majority of the owners, the steps are:

1. W present replicas must be voting, whole, or superseded by a present replica.
2. Count the absent owners, except those that were superseded and not seen since. Add the present
   owners that may have forgotten writes: those that are recovering, are not superseded, and have a
   doubt or no whole replica. If the sum is below W, nothing was lost and the replica votes.
3. Otherwise wait, unless W present owners are recovering and none reaches an absent one. This keeps
   a broken link, or a single restart during a network partition, from losing writes.
4. Fence the absent owners. The replica votes when the fence is on the local disk, and it has been
   pulled from each present owner after that owner saved a fence. It then supersedes the absent
   owners up to the lowest of these fences.

`tests/core/replicator/recovery/full_stop_model.py` models these steps.

A replica that has to wait may already vote on the registers of ordered databases
(`keeps_registers`). These are saved before every answer, so no doubt applies to them, and without
doubts a majority of whole replicas passes step 2. Only promises can have been forgotten, as without
an `--fsync-interval`, and the replica likewise refuses all earlier ballots.
"""

from collections.abc import Collection, Mapping

import attrs

from cluster.core.messages.replicas import DiskReport, ReplicaState, highest_fences
from cluster.core.types import BootId, NodeId
from cluster.core.values import quorum


@attrs.frozen
class PresentOwner:
    """An owner from which the whole partition was pulled, or this node.

    Attributes:
        votes: whether its replica votes.
        replica: the persistent state of its replica.
        disk: the state of its journal when the pull began.
    """

    votes: bool
    replica: ReplicaState
    disk: DiskReport


@attrs.frozen
class MayVote:
    """The replica may vote.

    Attributes:
        is_lossy: whether acknowledged writes may have been lost.
        supersedes: the absent owners that the replica now supersedes, with their fences.
    """

    is_lossy: bool = False
    supersedes: tuple[tuple[NodeId, BootId], ...] = ()


@attrs.frozen
class MustWait:
    """The replica may not vote yet.

    Attributes:
        to_fence: absent owners that have to be fenced, each with its latest known boot.
    """

    to_fence: tuple[tuple[NodeId, BootId], ...] = ()


@attrs.frozen
class PossibleLoss:
    """Acknowledged writes that may have been lost. Times are wall clock milliseconds.

    Attributes:
        partitions: the number of this node's partitions that are affected.
        from_ms: writes before this time are safe. 0 means that writes of any age may be lost.
        until_ms: writes after this time are safe.
    """

    partitions: int
    from_ms: int
    until_ms: int

    def __add__(self, other: "PossibleLoss") -> "PossibleLoss":
        return PossibleLoss(
            self.partitions + other.partitions,
            min(self.from_ms, other.from_ms),
            max(self.until_ms, other.until_ms),
        )


def decide(
    present: Mapping[NodeId, PresentOwner], absent: Collection[NodeId]
) -> MayVote | MustWait:
    """Decide whether a replica may vote. `present` and `absent` together are all its owners."""
    needed = quorum(len(present) + len(absent))
    superseded = superseded_by(present.values())
    # The present owners that were superseded after their replicas last voted.
    covered = {
        node
        for node, each in present.items()
        if 0 < each.replica.voted_in < superseded.get(node, 0)
    }
    if sum(each.replica.is_whole or node in covered for node, each in present.items()) < needed:
        return MustWait()
    reports = {node: _reports_of_absence(present.values(), node) for node in absent}
    reached = {node for node in absent if len(reports[node]) < len(present)}
    unreached = [node for node in absent if node not in reached]
    boots = {node: max(boot for boot, _ in reports[node]) for node in unreached}
    fences = {node: min(fence for _, fence in reports[node]) for node in unreached}
    # The absent owners that may have acknowledged writes that still count.
    voters = [node for node in absent if node in reached or superseded.get(node, 0) <= boots[node]]
    forgetful = sum(may_have_forgotten(each) for n, each in present.items() if n not in covered)
    if len(voters) + forgetful < needed:
        return MayVote()  # every majority has a present owner that kept its writes
    if reached:
        return MustWait()  # never abandon the writes of a node that is known to be running
    if sum(not each.votes for each in present.values()) < needed:
        return MustWait()
    if unfenced := tuple((node, boots[node]) for node in voters if fences[node] <= boots[node]):
        return MustWait(unfenced)
    return MayVote(is_lossy=True, supersedes=tuple((node, fences[node]) for node in voters))


def keeps_registers(node: NodeId, present: Mapping[NodeId, PresentOwner], owners: int) -> bool:
    """Whether a node's replica may vote on `REGISTER_KEYS`, whatever `decide` says."""
    whole = [name for name, each in present.items() if each.replica.is_whole]
    return node in whole and len(whole) >= quorum(owners)


def _reports_of_absence(
    owners: Collection[PresentOwner], node: NodeId
) -> list[tuple[BootId, BootId]]:
    """Return a node's latest boot and saved fence, from each owner that reports it as absent."""
    return [
        (boot, fence) for each in owners for name, boot, fence in each.disk.absent if name == node
    ]


def superseded_by(owners: Collection[PresentOwner]) -> dict[NodeId, BootId]:
    """Return the nodes that any of these owners' replicas supersede, with their highest fences."""
    return highest_fences(pair for each in owners for pair in each.replica.supersedes)


def may_have_forgotten(owner: PresentOwner) -> bool:
    """Whether an owner may lack a write that it has acknowledged."""
    return not owner.votes and (not owner.replica.is_whole or bool(owner.disk.doubt_ms))


def doubt_since_ms(present: Collection[PresentOwner], owners: int) -> int:
    """Return the time after which a majority of the owners may lack writes, or 0 for any time."""
    since_ms = [
        each.disk.doubt_ms if each.replica.is_whole else 0
        for each in present
        if may_have_forgotten(each)
    ]
    since_ms += [0] * (owners - len(present))
    return sorted(since_ms)[: quorum(owners)][-1] if since_ms else 0
