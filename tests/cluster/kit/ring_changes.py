"""Forces ring changes step by step, to test replicas and requests during a change.

No vote takes place. One node receives the next ring as if a peer had announced the decision, and
forwards the ring to all reachable nodes.
"""

from collections.abc import Callable, Iterable

import trio

from chaos.simulated.cluster import Life
from cluster.core.ring import decisions
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.services.messages.ring_keeper import GetRing, RingAsked, RingHeard
from tests.cluster.kit.memory_cluster import MemoryCluster

PATIENCE_S = 30.0
POLL_S = 0.01
ANSWER_S = 1.0


async def add_guest(cluster: MemoryCluster, name: str, **options) -> Life:
    """Start a node that owns no partitions, and wait until all nodes reach each other."""
    life = await cluster.start(name, seeds=tuple(cluster.names), **options)
    for each in cluster.names:
        await cluster.wait_reachable(each, *cluster.names)
    return life


async def begin(
    cluster: MemoryCluster,
    *members: str | RingMember,
    at: str = "",
    removed: Iterable[str] = (),
    loss: bool = False,
) -> RingView:
    """Begin a ring change to exactly these members.

    Args:
        cluster: the cluster, in which all joining nodes must be running and known.
        members: the target members. A name that is already in the ring refers to that member. Any
            other name adds a member with that node's weight and zone.
        at: the node that receives the ring first; by default, the first node.
        removed: members that count as dead.
        loss: whether a loss of data is accepted.
    """
    ring = await _known(cluster, at)
    target = [_member(cluster, ring, each) for each in members]
    return await _tell(
        cluster, at, lambda ring: decisions.begin(ring, target, removed=removed, loss=loss)
    )


async def finish(cluster: MemoryCluster, *, at: str = "") -> RingView:
    """Finish the ring change, whether or not the target owners have their replicas."""
    return await _tell(cluster, at, decisions.finish)


async def cancel(cluster: MemoryCluster, *, at: str = "") -> RingView:
    """Cancel the ring change."""
    return await _tell(cluster, at, decisions.cancel)


async def ring_of(cluster: MemoryCluster, name: str) -> RingView | None:
    """Return the ring that a node uses, or None if the node has no ring yet."""
    keeper = cluster[name].node.system.ref("ring_keeper")
    return (await keeper.ask(GetRing(), timeout_s=ANSWER_S)).view


async def spread(cluster: MemoryCluster, *names: str) -> None:
    """Wait until the named nodes (default: all) have the same ring."""
    with trio.fail_after(PATIENCE_S):
        while True:
            rings = [await ring_of(cluster, name) for name in names or cluster.names]
            if len({ring and ring.digest for ring in rings}) == 1:
                return
            await trio.sleep(POLL_S)


async def _known(cluster: MemoryCluster, at: str) -> RingView:
    ring = await ring_of(cluster, at or cluster.names[0])
    assert ring is not None, "there is no ring that could change"
    return ring


async def _tell(
    cluster: MemoryCluster, at: str, decide: Callable[[RingSpec], RingSpec]
) -> RingView:
    """Decide the ring that follows this node's ring, and make it known to all nodes."""
    name = at or cluster.names[0]
    ring = decide(await _known(cluster, name))
    keeper = cluster[name].node.system.ref("ring_keeper")
    keeper.tell(RingHeard(name, list(ring.as_wire())))
    with trio.fail_after(PATIENCE_S):
        while (known := await _known(cluster, name)).epoch < ring.epoch:  # noqa: ASYNC110 - virtual
            await trio.sleep(POLL_S)
    assert known.digest == ring.digest, "another ring was decided meanwhile"
    for other in cluster.names:
        if other != name:
            keeper.tell(RingAsked(other))
    return known


def _member(cluster: MemoryCluster, ring: RingView, member: str | RingMember) -> RingMember:
    if isinstance(member, RingMember):
        return member
    known = ring.member(member)
    if known is not None:
        return known
    config = cluster[member].node.config
    return RingMember(member, cluster[member].address, config.weight, config.zone)
