"""One boot of a ring keeper: the real `RingMachine`, in a shell for its links and its disk."""

import random
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final

import attrs

from chaos._selftest.explore.calls import PARTITIONS
from chaos._selftest.explore.client import address_of
from chaos._selftest.explore.network import Network, QueuedFrame
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.ring_keeper.effects import (
    PublishRing,
    RingEffect,
    RingNews,
    RingQuery,
    SaveVote,
    SendToPeer,
)
from cluster.core.ring_keeper.founding import FoundingOptions, plan_start
from cluster.core.ring_keeper.ring_agreement import PeerVote
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.ring_keeper.ring_machine import RingMachine
from cluster.wire.client_messages import FrameHeader


@attrs.frozen
class KeeperDisk:
    """What the journal of a node has of its ring keeper."""

    ring: RingSpec | None = None
    founding: tuple[tuple[str, int], ...] = ()
    vote: Sequence[Any] = ()


@attrs.frozen
class DiskSaves:
    """A keeper sends this to itself, and saves its state when it arrives."""


def member_of(name: str) -> RingMember:
    """Return a keeper as a member of a ring."""
    return RingMember(name, address_of(name))


class KeeperHost:
    """One boot of a ring keeper.

    Args:
        network: of its world.
        name: such as `k1`.
        options: its flags.
        disk: what earlier boots have saved; None: it has no journal.
        on_effect: sees each effect of its core.
        before_wait_ends: called just before its startup wait is over.

    Attributes:
        links: the peers that it takes for reachable.
        known: all nodes that it has heard of.
    """

    def __init__(
        self,
        network: Network,
        name: str,
        options: FoundingOptions,
        disk: KeeperDisk | None,
        on_effect: Callable[["KeeperHost", RingEffect], None],
        before_wait_ends: Callable[["KeeperHost"], None],
    ) -> None:
        self.name = name
        self.boot: Final = network.new_id()
        self.disk = disk
        self.links: Final[dict[str, KeeperHost]] = {}
        self.known: Final = {name}
        self._network: Final = network
        self._on_effect: Final = on_effect
        self._before_wait_ends: Final = before_wait_ends
        self._to_save = saved = disk or KeeperDisk()
        consensus = RingConsensus(name, self.boot, None if disk is None else disk.vote)
        plan = plan_start(options, saved.ring, consensus.ring_found, saved.founding)
        rng = random.Random(self.boot)  # noqa: S311 - it has to repeat
        self.core: Final = RingMachine(
            member_of(name),
            plan,
            consensus,
            lambda: network.now,
            rng,
            partitions=PARTITIONS,
            replication_factor=3,
        )
        self.wake_at = self._wait_ends_at = network.now + plan.wait_s
        self.core.start(address_of(name))

    @property
    def view(self) -> RingView | None:
        """Its ring."""
        return self.core.tracker.view

    def meet(self, peer: "KeeperHost") -> None:
        """Take a peer for reachable, and hear how it introduces itself."""
        if peer.name not in self.links:
            self.links[peer.name] = peer
            self.core.on_peer_up(peer.name, peer.boot)
        self.known.update(peer.known)
        self.core.on_met(
            member_of(peer.name),
            peer.boot,
            epoch=peer.core.tracker.epoch,
            digest=peer.core.tracker.digest,
            known_there=peer.known,
            known_here=self.known,
        )
        self.settle()

    def lose(self, name: str) -> None:
        """Take a peer for unreachable."""
        if self.links.pop(name, None):
            self.core.on_peer_down(name)
            self.settle()

    def take(self, frame: QueuedFrame) -> None:
        """Handle a frame."""
        sender, (message,) = frame.sender, frame.messages
        if not isinstance(sender, KeeperHost):
            return  # a node that is killed tells all hosts
        if isinstance(message, DiskSaves):
            self.disk = self._to_save
            self.core.agreement.on_saved(self.disk.vote, failure="")
        elif isinstance(message, RingNews):
            self.core.on_news(sender.name, message)
        elif isinstance(message, RingQuery):
            self.core.tell_ring(sender.name)
        else:
            self.core.on_vote(PeerVote(sender.name, sender.boot, message))

    def tick(self) -> None:
        """Do what is due."""
        if self._network.now >= self._wait_ends_at:
            self._wait_ends_at = inf
            self._before_wait_ends(self)
            self.core.end_startup_wait()
        else:
            self.core.agreement.tick()

    def settle(self) -> None:
        """Carry out the effects of the core, and set `wake_at`."""
        for effect in self.core.take_effects():
            self._on_effect(self, effect)
            if isinstance(effect, SendToPeer) and effect.node in self.links:
                self._send(self.links[effect.node], effect.message)
            elif isinstance(effect, SaveVote):
                self._to_save = attrs.evolve(self._to_save, vote=effect.row)
            elif isinstance(effect, PublishRing):
                self._to_save = KeeperDisk(effect.view.spec, effect.founding, self._to_save.vote)
        is_flushing = (self.name, self.name) in self._network.queues
        if self.disk not in (None, self._to_save) and not is_flushing:
            self._send(self, DiskSaves())
        self.wake_at = min(self._wait_ends_at, self.core.agreement.wake_at or inf)

    def _send(self, receiver: "KeeperHost", message: object) -> None:
        header = FrameHeader(
            clock=0, epoch=self.core.tracker.epoch, digest=self.core.tracker.digest
        )
        self._network.post(self, receiver, header, [message])
