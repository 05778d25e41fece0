"""Queues the messages of the failure detector and adds gossip to them."""

import random
from typing import Final

from cluster.core.failure_detector.members import KnownMember, Members
from cluster.core.messages.swim import (
    Gossip,
    MemberState,
    Ping,
    StateDigest,
    SwimMessage,
    SwimUpdate,
    size_of,
)
from cluster.core.types import NodeId

GOSSIP_FANOUT: Final = 3


class Sender:
    """Collects outgoing messages until `take` is called."""

    def __init__(self, members: Members, rng: random.Random) -> None:
        self._members: Final = members
        self._rng: Final = rng
        self._sends: list[tuple[NodeId, SwimMessage]] = []
        self._seq = 0

    def next_seq(self) -> int:
        """Return a new sequence number for an outgoing ping."""
        self._seq += 1
        return self._seq

    def send(self, node: NodeId, message: SwimMessage) -> None:
        """Queue a message. The actor drops the message if there is no connection to `node`."""
        counters = self._members.counters
        counters.messages_sent += 1
        counters.bytes_sent += size_of(message)
        self._sends.append((node, message))

    def ping(self, member: KnownMember, seq: int) -> None:
        """Ping a member, with gossip."""
        ping = Ping(seq, self._members.counter, self.news_for(member))
        self.send(member.node_id, ping)

    def gossip(self) -> None:
        """Send queued updates to a few random members, without waiting for a probe."""
        for node in self.others(GOSSIP_FANOUT):
            news = self.news_for(self._members.known[node])
            if news:
                self.send(node, Gossip(self._members.counter, news))

    def digest_to(self, node: NodeId) -> None:
        """Send a member the digest of this node's view, so that it can detect differences."""
        self.send(node, StateDigest(self._members.digest()))

    def news_for(self, receiver: KnownMember) -> list[SwimUpdate]:
        """Pick the gossip for a message. Any accusation against the receiver comes first.

        This is Lifeguard's buddy system (section IV.C): a suspect should be the first to learn of
        the suspicion, so that it can refute it.
        """
        if self._members.leaving:
            return [self._members.own_news()]
        accusation = receiver.news() if receiver.state is not MemberState.ALIVE else None
        return self._members.gossip_queue.take(self._members.count, accusation)

    def others(self, number: int, but: NodeId = "") -> list[NodeId]:
        """Pick up to `number` random members that are connected and not gone, excluding `but`."""
        known = self._members.known.values()
        there = [m.node_id for m in known if m.linked and not m.gone and m.node_id != but]
        return self._rng.sample(there, min(number, len(there)))

    def take(self) -> list[tuple[NodeId, SwimMessage]]:
        """Return the messages queued since the last call."""
        sends, self._sends = self._sends, []
        return sends
