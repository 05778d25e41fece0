"""Finds the actors of this node that are stuck, slow or have crashed, without asking any of them.

Only delays of an actor's own making count; see `ActorTree.stalled_s`. A long mailbox alone means
that the node is busy. If anti-entropy waits for a frozen replicator, only the replicator is named.
"""

import re
from collections.abc import Collection, Iterable
from typing import Any, Final

import attrs

from actors import ActorSystem, CrashReport, NoSuchActor
from actors.introspection import ActorTree, Tree
from cluster.core.telemetry.metrics import Gauge, MetricFamily, Registry
from cluster.management.control.lag_injector import LAG_INJECTOR
from cluster.parsing.converter import plain

STUCK_S: Final = 2.0
SLOW_DELAYS: Final = 3
CRASH_REPORTED_S: Final = 600.0


class ActorHealth:
    """Judges the actors of one system. Actors are named by their paths below its root."""

    def __init__(self, system: ActorSystem) -> None:
        self._system: Final = system
        self._crashes: Final[dict[str, tuple[float, str]]] = {}
        """Time and error type of each actor's last crash. The error's text may contain keys."""
        system.on_crash.add(self._crashed)

    def _crashed(self, report: CrashReport) -> None:
        error = type(report.error).__name__
        self._crashes[_name_of(report.path)] = self._system.trace.clock(), error

    def delayed(self, names: Iterable[str]) -> list[str]:
        """Return those of these actors that may not answer promptly."""
        actors = filter(None, map(self._find, filter(self._may_be_delayed, names)))
        return [_name_of(x.path) for x in actors if x.stalled_s is not None or _problem_of(x)]

    def is_stuck(self, name: str) -> bool:
        """Whether asking this actor is futile."""
        return self._may_be_delayed(name) and _problem_of(self._find(name)) == "stuck"

    def _may_be_delayed(self, name: str) -> bool:
        try:
            return self._system.cell(name).may_be_delayed()
        except NoSuchActor:
            return False

    def problems(self, unanswered: Collection[str] = ()) -> list[dict[str, Any]]:
        """Describe each actor that has a problem. Those in `unanswered` are at least slow."""
        now = self._system.trace.clock()
        crashed = [name for name, (at, _) in self._crashes.items() if now - at < CRASH_REPORTED_S]
        found = {name: self._find(name) for name in (*crashed, *unanswered)}
        found |= {_name_of(x.path): x for x in self._system.delayed_actors() if _problem_of(x)}
        rows = []
        for name, actor in sorted(found.items()):
            crash = self._crashes.get(name)
            rows.append(
                {
                    "actor": name,
                    "problem": _problem_of(actor) or ("slow" if name in unanswered else "crashed"),
                    "mailbox": actor.queue_len + actor.control_len if actor else 0,
                    "oldest_s": round(actor.oldest_s, 3) if actor else 0.0,
                    "last_crash": crash and {"age_s": round(now - crash[0], 3), "error": crash[1]},
                }
            )
        return rows

    def _find(self, name: str) -> ActorTree | None:
        try:
            return self._system.cell(name).introspect(children=False)
        except NoSuchActor:
            return None


def tree_body(tree: Tree) -> dict[str, Any]:
    """Return a tree as JSON, in which each actor has a `problem`: stuck, slow or empty."""
    body: dict[str, Any] = plain(attrs.evolve(tree, children=()))
    if isinstance(tree, ActorTree):
        body["problem"] = _problem_of(tree)
    return body | {"children": [*map(tree_body, tree.children)]}


def _name_of(path: str) -> str:
    """All sessions share one name, and so do all links, which bounds reports and metric labels."""
    return re.sub(r"^/[^/]+/|-\d+$", "", path)


def _problem_of(actor: ActorTree | None) -> str:
    if actor is None or (name := _name_of(actor.path)) == LAG_INJECTOR:
        return ""
    if "/" in name and actor.state != "suspended":
        return ""  # links and sessions wait for their sockets, which is the other side's doing
    if (actor.stalled_s or 0.0) >= STUCK_S:
        return "stuck"
    return "slow" if actor.recent_delays >= SLOW_DELAYS else ""


def actor_families(
    registry: Registry, problems: Iterable[dict[str, Any]] = ()
) -> tuple[MetricFamily[Gauge], ...]:
    """Register the metrics of unhealthy actors, with a series for each of these problems."""
    oldest = registry.gauge(
        "hypercache_dist_unhealthy_actor_wait_seconds",
        "Age of the oldest message of an actor that is stuck, slow or crashed. Only at /metrics.",
        ("actor", "problem", "last_crash"),
    )
    depth = registry.gauge(
        "hypercache_dist_unhealthy_actor_messages",
        "Mailbox depth of an actor that is stuck, slow or crashed. Only at /metrics.",
        ("actor",),
    )
    for row in problems:
        last_crash = row["last_crash"]["error"] if row["last_crash"] else "none"
        oldest.labels(row["actor"], row["problem"], last_crash).set(row["oldest_s"])
        depth.labels(row["actor"]).set(row["mailbox"])
    return oldest, depth
