"""Tracks the probes in progress: when to ping, when to ask helpers and when to give up.

See SWIM, section 3.1. A probe starts with a `Ping`, which is repeated a few times in case it is
lost. After one timeout, or immediately if there is no connection, other members (*helpers*) are
asked to ping the member too (`PingRequest`). This distinguishes a dead member from a broken
connection. After two timeouts, the probe has failed. Timeouts grow with the node's health score
(`lifeguard`).

A helper runs an indirect probe: it pings the member and forwards the answer. If no answer arrives,
it sends a `Nack` before the timeout, so that the requester knows that its request was received.

This module only keeps the schedule. `prober` interprets the results.
"""

from typing import Final

import attrs

from cluster.core.evidence import Evidence, Reason, ms
from cluster.core.types import BootId, NodeId

PINGS_PER_TIMEOUT: Final = 3
INDIRECT_PROBES_MAX: Final = 64
NACK_SHARE: Final = 0.8
"""Fraction of the timeout after which a helper reports that it has no answer yet."""


@attrs.define
class MemberProbe:
    """A probe of one member. Times are in `OwnTime`."""

    seq: int
    target: NodeId
    boot: BootId
    began: float
    timeout_s: float
    next_ping: float
    ask_at: float
    """When to ask other members for help."""
    counter: int = 0
    """The member's refutation count when the probe began."""
    asked: bool = False
    helpers: dict[NodeId, bool] = attrs.field(factory=dict)
    """Members that were asked for help, and whether each has replied."""
    reached_by: tuple[NodeId, ...] = ()
    """The helpers that the member has answered."""
    is_behind_transfer: bool = False
    """Whether a large message to or from the member has made progress during this probe."""
    spans_connections: bool = False
    """Whether a connection was opened during this probe, whose duration is then no round trip."""

    @property
    def ends_at(self) -> float:
        """When the probe fails if it is still unanswered."""
        return self.began + 2 * self.timeout_s

    @property
    def wake_at(self) -> float:
        """When the probe's next step is due."""
        due = min(self.next_ping, self.ends_at)
        return due if self.asked else min(due, self.ask_at)

    def was_repeated_by(self, now: float) -> bool:
        """Return whether the second ping was due by `now`."""
        return now >= self.began + self.timeout_s / PINGS_PER_TIMEOUT

    def evidence(self, *, is_linked: bool) -> Evidence:
        """Describe the outcome of a probe that has failed."""
        helpers = self.reached_by or tuple(node for node, said in self.helpers.items() if said)
        if self.reached_by:
            reason = Reason.REACHED_INDIRECTLY
        elif helpers:
            reason = Reason.PROBE_FAILED if is_linked else Reason.LINK_DOWN
        else:
            reason = Reason.HELPERS_SILENT if self.helpers else Reason.NO_HELPERS
        return reason.given(
            timeout_ms=ms(self.timeout_s),
            waited_ms=ms(self.ends_at - self.began),
            helpers=tuple(sorted(set(helpers or self.helpers))),
        )

    def pinged(self, now: float) -> None:
        """Schedule the next ping."""
        self.next_ping = now + self.timeout_s / PINGS_PER_TIMEOUT


class Probes:
    """This node's probes in progress, at most one per member."""

    def __init__(self) -> None:
        self._by_seq: dict[int, MemberProbe] = {}
        self._by_target: dict[NodeId, MemberProbe] = {}

    def __len__(self) -> int:
        return len(self._by_seq)

    def begin(
        self, seq: int, target: NodeId, boot: BootId, now: float, timeout_s: float
    ) -> MemberProbe:
        """Register a new probe, without sending anything."""
        probe = MemberProbe(
            seq, target, boot, now, timeout_s, next_ping=now, ask_at=now + timeout_s
        )
        self._by_seq[seq] = self._by_target[target] = probe
        return probe

    def of(self, target: NodeId) -> MemberProbe | None:
        """Return this member's probe in progress, if any."""
        return self._by_target.get(target)

    def get(self, seq: int) -> MemberProbe | None:
        """Return the probe with this sequence number, if it is in progress."""
        return self._by_seq.get(seq)

    def end(self, probe: MemberProbe) -> None:
        """Remove a probe that has ended."""
        del self._by_seq[probe.seq], self._by_target[probe.target]

    def due(self, now: float) -> list[MemberProbe]:
        """Return the probes whose next step is due, oldest first."""
        return [probe for probe in self._by_seq.values() if probe.wake_at <= now]

    @property
    def wake_at(self) -> float | None:
        """The next deadline of any probe; None if no probe is in progress."""
        return min((probe.wake_at for probe in self._by_seq.values()), default=None)


@attrs.define
class IndirectProbe:
    """A probe on behalf of another member, the requester."""

    seq: int
    requester: NodeId
    their_seq: int
    target: NodeId
    ends_at: float
    nack_at: float
    nacked: bool = False

    @property
    def wake_at(self) -> float:
        """When the probe's next step is due."""
        return self.ends_at if self.nacked else self.nack_at


class IndirectProbes:
    """The indirect probes that this node runs for others, at most `INDIRECT_PROBES_MAX`."""

    def __init__(self) -> None:
        self._by_seq: dict[int, IndirectProbe] = {}

    def __len__(self) -> int:
        return len(self._by_seq)

    def take(
        self,
        seq: int,
        requester: NodeId,
        their_seq: int,
        target: NodeId,
        now: float,
        timeout_s: float,
    ) -> bool:
        """Register an indirect probe; return False if there are too many."""
        if len(self._by_seq) >= INDIRECT_PROBES_MAX:
            return False
        nack_at = now + NACK_SHARE * timeout_s
        self._by_seq[seq] = IndirectProbe(
            seq, requester, their_seq, target, now + 2 * timeout_s, nack_at
        )
        return True

    def done(self, seq: int, target: NodeId) -> IndirectProbe | None:
        """Remove and return the indirect probe that a member has just answered, if there is one."""
        probe = self._by_seq.get(seq)
        if probe is None or probe.target != target:
            return None
        return self._by_seq.pop(seq)

    def due_nacks(self, now: float) -> list[IndirectProbe]:
        """List the indirect probes for which a `Nack` is due; drop those that have timed out."""
        for probe in [each for each in self._by_seq.values() if each.ends_at <= now]:
            del self._by_seq[probe.seq]
        late = [each for each in self._by_seq.values() if not each.nacked and each.nack_at <= now]
        for probe in late:
            probe.nacked = True
        return late

    @property
    def wake_at(self) -> float | None:
        """The next deadline of any indirect probe; None if there is none."""
        return min((probe.wake_at for probe in self._by_seq.values()), default=None)
