"""The failure detector's view of the members, and the rules by which it accepts updates.

There is one `KnownMember` for each member. It holds the update with the highest precedence
(`swim.precedence`), and what this node has observed itself: whether there is a connection to the
member, and whether the member has answered.

**Accepted updates.** A member's own messages override what others say about it. An update from
another node must be plausible: the member has been introduced, the boot is not in the future by
this node's wall clock, and the refutation count is close to the known one (each refutation adds
one). The update must not report a restart of a member that is still answering in its known boot, or
a suspicion raised by an unknown member or by the suspect itself. Implausible updates are rejected
and counted. If this node is accused, it refutes the accusation by announcing that it is alive with
a higher refutation count. No other node ever raises that count.

**Accusations are verified**, because the accuser may be the faulty node. If this node is in touch
with the accused member, it treats a reported death as a suspicion. It also pings the member, and
reports a suspicion to its other actors only if no refutation arrives within one probe timeout.

**Dead members are remembered**, together with the update that declared them dead, so that older
updates about them never apply again. Only the member itself can end that state, with a higher
refutation count or a later boot.

This module sends nothing. It adds updates for other nodes to `gossip_queue`, and state changes for
this node's other actors to `verdicts`.
"""

import enum
import random
from typing import Final

import attrs
import xxhash

from cluster.core.evidence import Evidence, Reason, ms
from cluster.core.failure_detector.dissemination import GossipQueue
from cluster.core.failure_detector.lifeguard import LocalHealth, Suspicion, shortest_suspicion_s
from cluster.core.membership.peer_directory import BOOT_SLACK_MS
from cluster.core.messages.swim import COUNTER_MAX, MemberState, SwimUpdate, precedence
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.types import COUNTER_BITS, NO_BOOT, BootId, NodeId

COUNTER_LEAP_MAX: Final = 1_000
"""How far a refutation count reported by a third party may exceed the known count."""


class ObservedState(enum.StrEnum):
    """The state of a member as this node sees it."""

    ALIVE = "alive"
    UNREACHABLE = "unreachable"
    """It is alive, but has not answered this node's last probe."""
    SUSPECT = "suspect"
    DEAD = "dead"
    LEFT = "left"


_OBSERVED_STATES: Final = {
    MemberState.SUSPECT: ObservedState.SUSPECT,
    MemberState.DEAD: ObservedState.DEAD,
    MemberState.LEFT: ObservedState.LEFT,
}


@attrs.frozen
class MemberChange:
    """A member's new observed state, and the boot to which it applies."""

    node_id: NodeId
    boot: BootId
    counter: int
    observed_state: ObservedState


@attrs.frozen(kw_only=True)
class SwimSettings:
    """Times and limits of the failure detector.

    Attributes:
        probe_interval_s: time between two probes. With n other members, each is probed once every n
            intervals.
        probe_timeout_s: how long a member may take to answer before other members are asked to
            probe it. After twice this time it is suspected.
        sample: number of random members to probe per interval; 0 probes one, round-robin.
        members_max: maximum number of members to track.
        clock_offset_max_ms: how far the clocks of other nodes may be ahead.
    """

    probe_interval_s: float = 1.0
    probe_timeout_s: float = 0.5
    sample: int = 0
    members_max: int = MEMBERS_MAX
    clock_offset_max_ms: int = 500


@attrs.define
class SwimCounters:
    """Event counts since startup."""

    probes_answered: int = 0
    probes_failed: int = 0
    probes_void: int = 0
    """Failed probes that were ignored because this node had stalled, the member refuted a suspicion
    or restarted meanwhile, or a large message delayed the probe."""
    probes_indirect: int = 0
    """Failed probes of members that another node could still reach."""
    suspicions: int = 0
    """Suspicions raised by this node."""
    refutations: int = 0
    messages_sent: int = 0
    messages_received: int = 0
    bytes_sent: int = 0
    news_refused: int = 0
    """Implausible updates, oversized messages, and members or indirect probes that exceed the
    limits."""
    news_unknown: int = 0
    """Updates about members that have not been introduced yet."""


@attrs.define
class KnownMember:
    """What this node knows about a member, as of one `boot` and refutation count (`counter`)."""

    node_id: NodeId
    boot: BootId
    counter: int = 0
    state: MemberState = MemberState.ALIVE
    suspicion: Suspicion | None = None
    trusted_until: float | None = None
    """The time until which this node still treats the suspect as alive; None if it does not."""
    linked: bool = False
    """Whether there is a connection to the member."""
    answers: bool = True
    """Whether the member answered this node's last probe. If not, others may still reach it."""
    is_degraded: bool = False
    """The `is_degraded` flag of the member's last `Ack`."""
    proven: BootId = NO_BOOT
    """The member's latest boot that this node has seen directly, in a handshake or message."""
    spoken: BootId = NO_BOOT
    """The member's latest boot from which this node has received a SWIM message."""
    announced: BootId = NO_BOOT
    """The member's latest boot in which it has announced that it runs a failure detector."""
    told: tuple[BootId, ObservedState] | None = None
    """The boot and state in the last verdict about the member; None if there was no verdict yet."""
    evidence: Evidence | None = None
    """The evidence for that verdict, or from the latest failed probe that confirmed it."""

    @property
    def gone(self) -> bool:
        """Whether the member is dead or has left."""
        return self.state >= MemberState.DEAD

    @property
    def can_refute(self) -> bool:
        """Whether the member is known to run a failure detector instead of static membership."""
        return self.boot in {self.spoken, self.announced}

    @property
    def in_touch(self) -> bool:
        """Whether this node is currently in direct contact with the member's latest boot."""
        return self.linked and self.answers and self.spoken == self.boot and not self.gone

    @property
    def observed_state(self) -> ObservedState:
        """The member's state as this node sees it."""
        if self.state is MemberState.ALIVE or self.trusted_until is not None:
            return ObservedState.ALIVE if self.answers else ObservedState.UNREACHABLE
        return _OBSERVED_STATES[self.state]

    @property
    def accusers(self) -> tuple[NodeId, ...]:
        """The first nodes that have suspected the member; empty unless it is a suspect."""
        return tuple(self.suspicion.accusers) if self.suspicion else ()

    def news(self) -> SwimUpdate:
        """Return the current update about the member."""
        by = ""
        if self.state is MemberState.SUSPECT and self.suspicion is not None:
            by = next(reversed(self.suspicion.accusers), "")
        return SwimUpdate(self.node_id, self.boot, self.counter, self.state, by)


class Members:
    """All members that one node knows, except itself."""

    def __init__(
        self, node_id: NodeId, boot: BootId, settings: SwimSettings, rng: random.Random
    ) -> None:
        self.node_id: Final = node_id
        self.boot: Final = boot
        self.settings: Final = settings
        self._rng: Final = rng
        self.counter = 0
        self.leaving = False
        self.known: dict[NodeId, KnownMember] = {}
        self.order: list[NodeId] = []
        """The probe order. Each new member is inserted at a random position."""
        self.suspects: dict[NodeId, KnownMember] = {}
        self.gone: dict[NodeId, KnownMember] = {}
        """Members that are dead or have left."""
        self.gossip_queue: Final = GossipQueue()
        self.health: Final = LocalHealth()
        self.counters: Final = SwimCounters()
        self._digest = 0
        self._digest_of: int | None = None
        """The `version` for which `_digest` was computed."""
        self.version = 0
        """Increases with every change that could alter the digest."""
        self.verdicts: dict[NodeId, MemberChange] = {}
        """The latest state of each member whose change has not been reported yet."""
        self.accused: list[NodeId] = []
        """Members that other nodes have just accused. This node may want to probe them itself."""

    @property
    def count(self) -> int:
        """The number of members that are not dead and have not left, including this node."""
        return len(self.known) - len(self.gone) + 1

    def are_most_degraded(self) -> bool:
        """Return whether most peers that are not gone have reported that they are degraded."""
        peers = [each.is_degraded for each in self.known.values() if not each.gone]
        return 2 * sum(peers) > len(peers)

    def own_news(self) -> SwimUpdate:
        """Return the update that this node sends about itself."""
        state = MemberState.LEFT if self.leaving else MemberState.ALIVE
        return SwimUpdate(self.node_id, self.boot, self.counter, state)

    def all_news(self) -> list[SwimUpdate]:
        """Return one update per member: this node first, then the others sorted by id."""
        known = [self.known[node].news() for node in sorted(self.known)]
        return [self.own_news(), *known]

    def digest(self) -> int:
        """Return a hash of this node's view for comparison with other nodes. It omits accusers."""
        if self._digest_of != self.version:
            rows = sorted((n.node_id, *map(int, precedence(n))) for n in self.all_news())
            self._digest = xxhash.xxh3_64_intdigest(repr(rows).encode())
            self._digest_of = self.version
        return self._digest

    def leave(self) -> None:
        """Mark this node as left in the updates that it sends about itself."""
        self.leaving = True
        self.version += 1

    # ------------------------------------------------------------------ direct observations

    def introduce(self, node_id: NodeId, boot: BootId) -> KnownMember | None:
        """Add a member, or note that it has a later boot.

        Returns:
            The member; None if it is this node itself, or if too many members are known already.
        """
        if node_id == self.node_id:
            return None
        member = self.known.get(node_id)
        if member is None:
            if len(self.known) >= self.settings.members_max:
                self.counters.news_refused += 1
                return None
            member = self.known[node_id] = KnownMember(node_id, boot)
            self.order.insert(self._rng.randint(0, len(self.order)), node_id)
            self.version += 1
        elif boot > member.boot:
            self._set(member, boot, 0, MemberState.ALIVE, _started(boot))
        return member

    def met(self, node_id: NodeId, boot: BootId, counter: int | None = None) -> KnownMember | None:
        """Record the boot and, if given, the refutation count received from a member itself.

        Args:
            node_id: the member.
            boot: its boot, from the handshake of its connection.
            counter: the refutation count in its message; None for a handshake or a message without
                one.

        Returns:
            The member; None if it is not known, its boot has ended, or its refutation count is
            invalid.
        """
        member = self.known.get(node_id)
        if member is None or boot < member.proven:
            return None
        member.proven = boot
        if counter is not None and counter > COUNTER_MAX:
            self.counters.news_refused += 1
            return None
        if counter is not None:
            member.spoken = boot
        if boot != member.boot:
            # A later boot means that the member has restarted. An earlier one means that the known
            # boot came from incorrect gossip, since this node never saw it directly.
            self._set(member, boot, counter or 0, MemberState.ALIVE, _started(boot))
        elif counter is not None and counter > member.counter:
            refuted = Reason.REFUTED.given(refutations=counter)
            self._set(member, boot, counter, MemberState.ALIVE, refuted)
        return member

    def answered(self, member: KnownMember, took_s: float) -> None:
        """Note that a member has answered this node's probe."""
        member.answers = True
        self._add_verdict(member, Reason.ANSWERED.given(took_ms=ms(took_s)))

    def unanswered(self, member: KnownMember, evidence: Evidence) -> None:
        """Note that a member did not answer this node, though other nodes can reach it."""
        member.answers = False
        self._add_verdict(member, evidence)
        if member.observed_state is ObservedState.UNREACHABLE:
            member.evidence = evidence  # the verdict may date from a refutation

    def declare_suspect(self, member: KnownMember, now: float, evidence: Evidence) -> None:
        """Suspect a member that neither this node nor its helpers could reach."""
        member.answers = False
        if member.gone:
            return
        self.counters.suspicions += 1
        accusation = attrs.evolve(member.news(), state=MemberState.SUSPECT, by=self.node_id)
        if member.state is MemberState.SUSPECT:
            self._confirm(member, accusation)
            self.distrust(member, evidence)
            member.evidence = evidence
        else:
            self._apply(member, accusation, now, evidence)

    def distrust(self, member: KnownMember, evidence: Evidence | None = None) -> None:
        """Stop counting a suspect as alive. By default, its accusers are the evidence."""
        member.trusted_until = None
        self._add_verdict(member, evidence or Reason.ACCUSED.given(accusers=member.accusers))

    def declare_dead(self, member: KnownMember, now: float) -> None:
        """Declare a suspect dead, because it has not refuted the suspicion in time."""
        assert member.suspicion is not None, "every suspect has one"
        waited_ms = ms(now - member.suspicion.began)
        evidence = Reason.NOT_REFUTED.given(accusers=member.accusers, waited_ms=waited_ms)
        self._apply(
            member, attrs.evolve(member.news(), state=MemberState.DEAD, by=""), now, evidence
        )

    def forget(self, node_id: NodeId) -> None:
        """Remove a member that owned nothing and is not expected to return."""
        if self.known.pop(node_id, None) is not None:
            self.order.remove(node_id)
            self.suspects.pop(node_id, None)
            self.gone.pop(node_id, None)
            self.verdicts.pop(node_id, None)
            self.accused = [each for each in self.accused if each != node_id]
            self.version += 1

    # ------------------------------------------------------------------ gossip from other nodes

    def hear(self, news: SwimUpdate, sender: NodeId, now: float, wall_ms: int) -> None:
        """Apply an update received from `sender`, if the update is plausible and new."""
        if news.node_id == self.node_id:
            self._on_own_update(news)
            return
        member = self.known.get(news.node_id)
        if member is None:
            self.counters.news_unknown += 1
            return
        if not self._is_plausible(news, member, sender, wall_ms):
            self.counters.news_refused += 1
            return
        trusted_until = None
        is_accusation = news.state in (MemberState.SUSPECT, MemberState.DEAD)
        if is_accusation and member.in_touch and member.observed_state is ObservedState.ALIVE:
            news = attrs.evolve(news, state=MemberState.SUSPECT)
            trusted_until = now + self.settings.probe_timeout_s
        if news.state is MemberState.SUSPECT and not news.by:
            news = attrs.evolve(news, by=sender)
        if precedence(news) > precedence(member.news()):
            evidence = Reason.REPORTED.given(sender=sender)
            if news.state is MemberState.SUSPECT:
                evidence = Reason.ACCUSED.given(accusers=(news.by,))
                self.accused.append(member.node_id)
            self._apply(member, news, now, evidence, trusted_until)
        elif precedence(news) == precedence(member.news()):
            self._confirm(member, news)

    def _is_plausible(
        self, news: SwimUpdate, member: KnownMember, sender: NodeId, wall_ms: int
    ) -> bool:
        """Return whether an update about another member is plausible; see the module docstring."""
        ahead_ms = (news.boot >> COUNTER_BITS) - wall_ms
        if ahead_ms > self.settings.clock_offset_max_ms + BOOT_SLACK_MS:
            return False
        if news.boot > member.boot and member.in_touch:
            return False  # the known boot still answers, and this node would notice a restart
        known_count = member.counter if news.boot == member.boot else 0
        if news.counter > COUNTER_MAX:
            return False
        if sender != news.node_id and news.counter > known_count + COUNTER_LEAP_MAX:
            return False
        return not news.by or (news.by != news.node_id and self._is_member(news.by))

    def _is_member(self, node_id: NodeId) -> bool:
        return node_id == self.node_id or node_id in self.known

    def _on_own_update(self, news: SwimUpdate) -> None:
        """Handle an update about this node, and refute it if it is a current accusation."""
        if news.boot > self.boot or news.counter >= COUNTER_MAX:
            self.counters.news_refused += 1  # a boot or count that this node never had
            return
        if news.boot < self.boot or news.counter < self.counter or self.leaving:
            return
        if news.counter > self.counter:
            # This node never had that count, but a refutation must still exceed it.
            self.counters.news_refused += 1
            self.counter = news.counter
        if news.state is not MemberState.ALIVE:
            self._refute()

    def _refute(self) -> None:
        self.counter += 1
        self.counters.refutations += 1
        self.version += 1
        self.health.worsen()
        self.gossip_queue.add(self.own_news())

    # ------------------------------------------------------------------ state changes

    def _apply(
        self,
        member: KnownMember,
        news: SwimUpdate,
        now: float,
        evidence: Evidence,
        trusted_until: float | None = None,
    ) -> None:
        self._set(member, news.boot, news.counter, news.state, evidence, trusted_until)
        if news.state is MemberState.SUSPECT:
            shortest_s = shortest_suspicion_s(self.count, self.settings.probe_interval_s)
            member.suspicion = Suspicion(now, shortest_s, self.count, {news.by: None})
            self.suspects[member.node_id] = member
        self.gossip_queue.add(member.news())

    def _confirm(self, member: KnownMember, news: SwimUpdate) -> None:
        """Add the update's accuser to the current suspicion, and gossip any new confirmation."""
        suspicion = member.suspicion
        if suspicion is not None and suspicion.confirm(news.by):
            self.gossip_queue.add(member.news())

    def _set(
        self,
        member: KnownMember,
        boot: BootId,
        counter: int,
        state: MemberState,
        evidence: Evidence,
        trusted_until: float | None = None,
    ) -> None:
        """Set and report a member's state, and end any suspicion. Only `ALIVE` is gossiped here."""
        if boot != member.boot:
            member.answers = True
        member.boot, member.counter, member.state = boot, counter, state
        member.suspicion, member.trusted_until = None, trusted_until
        self.suspects.pop(member.node_id, None)
        if member.gone:
            self.gone[member.node_id] = member
        else:
            self.gone.pop(member.node_id, None)
        self.version += 1
        if state is MemberState.ALIVE:
            self.gossip_queue.add(member.news())
        self._add_verdict(member, evidence)

    def _add_verdict(self, member: KnownMember, evidence: Evidence) -> None:
        """Add a verdict if the member's boot or state has changed since the last verdict."""
        observed = member.observed_state
        if member.told != (member.boot, observed):
            member.told, member.evidence = (member.boot, observed), evidence
            verdict = MemberChange(member.node_id, member.boot, member.counter, observed)
            self.verdicts[member.node_id] = verdict


def _started(boot: BootId) -> Evidence:
    return Reason.STARTED.given(boot=f"{boot:016x}")
