"""Remembers the recent incidents of applications for `doctor`, and records flushes in the story."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Final

import attrs

from actors.tracing import TraceLog
from cluster.core.telemetry.incidents import REPORTED_S, Incident, IncidentKind
from cluster.core.telemetry.metrics import Registry
from cluster.services.decisions import NodeProblem, record_decision, record_problem
from cluster.services.vocabulary import Decision, ProblemCode

KEPT_MAX: Final = 10
"""The number of incidents that are remembered per kind."""


class Incidents:
    """The incidents at one node. As with `ClientFailures`, no actor's behaviour depends on them."""

    def __init__(self, trace: TraceLog, registry: Registry, now: Callable[[], float]) -> None:
        self._trace: Final = trace
        self._now: Final = now
        self._latest: Final = {
            kind.value: OrderedDict[str, tuple[float, Incident]]() for kind in IncidentKind
        }
        """By kind, and then by key or client: the last incident, and when it was recorded."""
        self._counts: Final = registry.counter(
            "hypercache_dist_incidents_total",
            "Observations of stalled or flushed queues, lock timeouts and long scripts.",
            ("kind",),
        )
        for kind in IncidentKind:
            self._counts.labels(kind)  # alerts need the first 0

    def add(self, incident: Incident) -> None:
        """Remember an incident. It replaces an earlier one about the same key or client."""
        self._counts.labels(incident.kind).add()
        latest, name = self._latest[incident.kind], incident.key or incident.client
        latest[name] = self._now(), incident
        latest.move_to_end(name)
        if len(latest) > KEPT_MAX:
            latest.popitem(last=False)

    def add_to_story(self, incident: Incident) -> None:
        """Also record an incident of an ordered database in the story, which has no keys."""
        self.add(incident)
        code, detail = ProblemCode[incident.kind.upper()], attrs.evolve(incident, key="").described
        problem = NodeProblem(code, detail, (), "ordered", incident.lasted_s, incident.database)
        record_problem(self._trace, problem)

    def add_flush(self, actor: str, what: str, client: str, keys: int) -> None:
        """Record in the story that a client has deleted keys in bulk."""
        subject, path = f"{what} from {without_port(client)}", f"/{self._trace.node}/{actor}"
        record_decision(self._trace, path, Decision.FLUSHES, amount=keys, subject=subject)

    def rows(self, *, has_names: bool) -> list[dict[str, Any]]:
        """Return the recent incidents, with or without their keys and clients."""
        now, hidden = self._now(), {} if has_names else {"key": "", "client": ""}
        return [
            attrs.asdict(incident) | hidden | {"age_s": now - at}
            for kind in IncidentKind
            for at, incident in self._latest[kind].values()
            if now - at < REPORTED_S[kind]
        ]


def without_port(client: str) -> str:
    """Return a client's description without its port, which differs for each connection."""
    return client.rpartition(":")[0] or client
