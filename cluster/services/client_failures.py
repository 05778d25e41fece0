"""Counts what goes wrong for the clients of all ports, and records the reasons in the story.

Every identity may read the metrics, so they have only kinds and times. The reasons and the clients
are in the story, which requires the `admin` scope.
"""

from math import inf
from typing import Final

import attrs

from actors.tracing import TraceLog
from cluster.core.telemetry.calls import REASON_CHARS_MAX
from cluster.core.telemetry.client_failures import FailureKind
from cluster.core.telemetry.metrics import Registry
from cluster.services.decisions import SUM_INTERVAL_S, NodeProblem, record_problem
from cluster.services.node_clock import NodeClock
from cluster.services.vocabulary import ProblemCode

REASONS_MAX: Final = 16
"""Further reasons share one line per kind and port, so that clients cannot flood the story."""
REMEMBERED_S: Final = 600.0
TOLD_APART_CHARS: Final = 32
"""Reasons that begin alike share a line, since many end with times or sizes."""
CODES: Final[dict[FailureKind, ProblemCode]] = {
    kind: ProblemCode[f"CLIENT_{kind.name}"] for kind in FailureKind if kind != FailureKind.EXPECTED
}
_PORTS: Final = {"front_door": "websocket", "resp": "redis", "http": "http"}


@attrs.define
class _Repeats:
    """The failures with one reason that are not in the story yet."""

    count: int = 0
    first_at: float = 0.0
    last_at: float = 0.0
    detail: str = ""
    recorded_at: float = -inf


class ClientFailures:
    """The failures at one node. A reason is recorded at once, and its repeats once per second.

    All actors share this object, like the trace that it writes to. It must stay write-only, so
    that no actor's behaviour depends on what another has added.
    """

    def __init__(self, trace: TraceLog, registry: Registry, clock: NodeClock) -> None:
        self._trace: Final = trace
        self._clock: Final = clock
        self._repeats: Final[dict[tuple[FailureKind, str, str], _Repeats]] = {}
        self._counts: Final = registry.counter(
            "hypercache_dist_client_failures_total",
            "Refused connections, failed calls and disconnected clients.",
            ("port", "reason"),
        )
        self._times: Final = registry.gauge(
            "hypercache_dist_client_failure_timestamp_seconds",
            "Unix time of the latest client failure.",
            ("reason",),
        )

    def add(self, kind: FailureKind, actor: str, reason: str, client: str, count: int = 1) -> None:
        """Count failures at an actor's port.

        `reason` must not quote a key or value. `client` is `host:port` or `identity@host:port`.
        """
        self._counts.labels(_PORTS[actor], kind).add(count)
        self._times.labels(kind).set(self._clock.machine_ms() / 1000)
        if kind not in CODES:
            return
        key = kind, actor, reason[:TOLD_APART_CHARS]
        if key not in self._repeats and len(self._repeats) >= REASONS_MAX:
            key = kind, actor, ""
        repeats = self._repeats.setdefault(key, _Repeats())
        now = repeats.last_at = self._clock.now()
        if not repeats.count:
            repeats.first_at = now
        repeats.count += count
        repeats.detail = f"from {client.rpartition(':')[0] or client}: {reason[:REASON_CHARS_MAX]}"
        if now >= repeats.recorded_at + SUM_INTERVAL_S:
            self.flush()

    def flush(self) -> None:
        """Record the repeats so far, and forget old reasons. Call this every few seconds."""
        now = self._clock.now()
        for (kind, actor, subject), each in [*self._repeats.items()]:
            if each.count:
                problem = NodeProblem(
                    CODES[kind], each.detail, actor=actor, lasted_s=each.last_at - each.first_at,
                    subject=subject, amount=each.count, ago_s=now - each.last_at,
                )  # fmt: skip
                record_problem(self._trace, problem)
                each.count, each.recorded_at = 0, now
            elif now > each.last_at + REMEMBERED_S:
                del self._repeats[kind, actor, subject]
