"""A node's environment, with a wall clock that follows the majority of the ring members.

`core.membership.agreed_time` explains the algorithm. Links and the failure detector supply other
members' clock readings. Other code only needs to read `wall_ms`. Code that creates stamps must also
check `why_unsure`.
"""

from collections.abc import Callable, Iterable
from typing import Final

from actors import TraceLog
from actors.calls import ClockCheck
from cluster.core.membership.agreed_time import DOUBT_SHARE_MAX, AgreedTime
from cluster.core.telemetry.metrics import Registry
from cluster.core.types import NodeId
from cluster.environment import Environment

WRONG_SHARE: Final = 0.5
RIGHT_SHARE: Final = 0.4
"""Fractions of the allowed offset. The local clock is reported as wrong above `WRONG_SHARE`, and as
correct again below `RIGHT_SHARE`. The gap prevents repeated reports for a clock near the limit."""

MAJORITY_WAIT_S: Final = 5.0
"""How long to wait for a majority before logging that two clocks differ."""


class NodeClock:
    """An `Environment` whose wall clock is correct as long as most members' clocks are."""

    def __init__(
        self,
        environment: Environment,
        own: NodeId,
        offset_max_ms: int,
        registry: Registry,
        log: Callable[[str, str], object],
        trace: TraceLog | None = None,
    ) -> None:
        """Start with no readings from other members.

        Args:
            environment: clocks, randomness and network of the machine.
            own: id of this node.
            offset_max_ms: the maximum allowed difference between two clocks.
            registry: where to register the clock offset gauge.
            log: logs a message, given its level and text.
            trace: its times are corrected to the agreed time.
        """
        self.transport: Final = environment.transport
        self.is_buggified: Final = environment.is_buggified
        self.checks_invariants: Final = environment.checks_invariants
        self.now: Final = environment.now
        self.wait_until_idle: Final = environment.wait_until_idle
        self.random: Final = environment.random
        self.entropy: Final = environment.entropy
        self.buggify: Final = environment.buggify
        self.machine_ms: Final = environment.wall_ms
        """The machine's uncorrected wall clock, which is the reading sent to other members."""
        self._time: Final = AgreedTime(own, offset_max_ms, environment.now, environment.wall_ms)
        self.wall_ms: Final = self._time.wall_ms
        self.asked: Final = self._time.asked
        self.why_unsure: Final = self._time.why_unsure
        self.is_learned: Final = self._time.is_learned
        self._offset_max_ms: Final = offset_max_ms
        self._log: Final = log
        self._trace: Final = trace
        if trace is not None:
            trace.clock_check = ClockCheck()
        self._is_wrong = False
        self._unsure_since: float | None = None
        registry.gauge(
            "hypercache_dist_clock_offset_seconds",
            "How far the local clock is ahead of the majority. At half of --clock-offset-max, the "
            "node switches to the majority's time.",
        ).follow(lambda: self._time.ahead_ms() / 1000)

    # ------------------------------------------------------------------ input from other actors

    def set_members(self, members: Iterable[NodeId]) -> None:
        """Set the members of the ring."""
        self._time.set_members(members)
        self._correct_trace()
        self._log_clock_state()

    def answered(self, node: NodeId, number: int, their_ms: int) -> None:
        """Record the clock reading in a reply to the request that was registered with `asked`."""
        self._time.answered(node, number, their_ms)
        self._correct_trace()
        self._log_clock_state()

    def on_reading(self, node: NodeId, their_ms: int, sent_at: float) -> None:
        """Record a member's clock reading from its reply to a message sent at `sent_at`."""
        self._time.on_reading(node, their_ms, sent_at)
        self._correct_trace()
        self._log_clock_state()

    def _correct_trace(self) -> None:
        """Put the trace on the agreed time, unless the offset could be a measurement error.

        A trace has a single offset. It is final once a majority agrees, so a later change of the
        cluster's time is only recorded.
        """
        trace, time = self._trace, self._time
        if trace is None or trace.clock_check.state == "stepped" or not time.is_learned():
            return
        state, correction_ms = trace.clock_check
        agreed_ms = self.machine_ms() - time.ahead_ms()
        behind_ms = round(agreed_ms - (trace.anchor_s + self.now()) * 1000)
        if state == "agreed":
            if time.has_majority() and abs(behind_ms) > self._offset_max_ms:
                trace.correct_clock(ClockCheck("stepped", correction_ms))
            return
        found = "agreed" if time.has_majority() else "disputed"
        doubt_ms = DOUBT_SHARE_MAX * self._offset_max_ms
        if found != state or abs(behind_ms) > 2 * doubt_ms:
            total_ms = correction_ms + behind_ms
            trace.correct_clock(ClockCheck(found, total_ms if abs(total_ms) > doubt_ms else 0))

    def _log_clock_state(self) -> None:
        """Log when the local clock becomes wrong, and when it is correct again."""
        ahead_ms = self._time.ahead_ms()
        share = RIGHT_SHARE if self._is_wrong else WRONG_SHARE
        if abs(ahead_ms) <= share * self._offset_max_ms:
            self._unsure_since = None
            # Without a majority, a small offset proves nothing: nodes then follow the earliest
            # clock, which may be this node's wrong clock.
            if self._is_wrong and self._time.has_majority():
                self._is_wrong = False
                self._log("info", "the clock of this machine agrees with the other clocks again")
        elif not self._is_wrong and self._is_sure():
            self._is_wrong = True
            where = "ahead of" if ahead_ms > 0 else "behind"
            whom = "those of most members" if self._time.has_majority() else "that of another one"
            self._log(
                "warning",
                f"the clock of this machine is {abs(ahead_ms) / 1000:.1f} s {where} {whom}, which "
                "this node follows instead; run a time service (chrony, ntpd) on all machines",
            )

    def _is_sure(self) -> bool:
        """Return whether a majority agrees on the time, or the wait for one has timed out."""
        now = self.now()
        if self._unsure_since is None:
            self._unsure_since = now
        return self._time.has_majority() or now - self._unsure_since >= MAJORITY_WAIT_S
