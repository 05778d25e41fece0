"""Selects the findings of `hypercache doctor` that a node records in its story.

A node runs the ordinary checks on its own report. Checks that need all nodes, such as headroom, are
left out. So are those whose events are recorded as they happen, such as unreachable nodes,
evictions and long scripts.

`doctor` keeps reporting some problems for minutes, because it reads totals. The story needs their
real end, so it records those only while new evidence arrives.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Final, TypeAlias

import attrs

from cluster.core.telemetry.history import percentile
from cluster.core.telemetry.problem import NodeProblem
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.node_answers import BUSY_SHARE, WINDOW, NodeAnswers
from cluster.management.diagnosis.redis_checks import REFUSAL_CHECKS
from cluster.management.diagnosis.setup_checks import check_setup
from cluster.management.diagnosis.situation import DISTANT_S, SYNC_S_MAX, Situation

_Evidence: TypeAlias = Callable[[NodeAnswers, NodeAnswers], bool]
"""Whether a problem occurred between a node's previous report and its current one."""


@attrs.frozen
class _Rule:
    """How to record a check's finding. `preposition` introduces the other affected nodes."""

    kind: str
    what: str
    is_current: _Evidence = lambda _before, _now: True
    preposition: str = "with"


def _grows(metric: str, **labels: str) -> _Evidence:
    return lambda before, now: now.metric(metric, **labels) > before.metric(metric, **labels)


def _was_distant(before: NodeAnswers, _now: NodeAnswers) -> bool:
    """Without the peer's measurement, a second report has to rule out a busy moment."""
    return max(before.by_label("peer_round_trip_seconds", "node").values(), default=0) >= DISTANT_S


def _lacks_cpu(before: NodeAnswers, now: NodeAnswers) -> bool:
    has_more_late_timers = now.has_late_timers and now.late_timers > before.late_timers
    latest = attrs.evolve(now, samples=now.samples[-WINDOW:])
    return has_more_late_timers or latest.cpu_wait_share >= BUSY_SHARE


_REFUSED: Final = "resp_refused_total"
_OPTIONS: Final = _Rule("options_differ", "has different options", preposition="from")
_RULES: Final = {
    "keys can be read and written": _Rule(
        "quorum_lost", "lacks a quorum", lambda _, now: now.has_ring
    ),
    "probes are answered in time": _Rule(
        "late_probes", "gets late answers", _grows("member_recent_late_probes"), "from"
    ),
    "nodes are close to each other": _Rule("long_round_trip", "has long round trips", _was_distant),
    "links have enough bandwidth": _Rule(
        "low_bandwidth", "has too little bandwidth", _grows("member_recent_queued_probes")
    ),
    "nodes are not overloaded": _Rule("short_of_cpu", "is short of CPU time", _lacks_cpu),
    "no requests are refused for overload": _Rule(
        "overloaded", "refuses requests", lambda _, now: any(x.shed for x in now.samples[-1:])
    ),
    "requests succeed": _Rule(
        "requests_fail", "sees requests fail", _grows("quorum_failures_total")
    ),
    "scripts can run": _Rule("no_lua", "refuses scripts", _grows("scripts_without_lua_total")),
    "clocks agree": _Rule("wrong_clock", "has a wrong clock"),
    "plug-ins work": _Rule("plugin_fails", "has a failing plug-in"),
    "nodes fit into their containers": _Rule("container_full", "is near its memory limit"),
    "there is room for connections": _Rule("connections_full", "is near its connection limit"),
    "missed writes arrive": _Rule("hints_stuck", "cannot deliver hints"),
    "copies are compared": _Rule("not_compared", "does not compare its replicas"),
    "certificates last": _Rule("certificate_expires", "needs a new certificate"),
    **{
        check: _Rule(f"redis_{reason}", "refuses Redis commands", _grows(_REFUSED, reason=reason))
        for reason, (check, _) in REFUSAL_CHECKS.items()
    },
    "nodes have the same options": _OPTIONS,
    "one setting for keyspace events": attrs.evolve(_OPTIONS, what="has different event options"),
    "one release": _Rule("releases_differ", "runs a different release", preposition="from"),
}
"""By the name of the check."""


def problems_of(
    own: Situation, before: NodeAnswers, peers: Sequence[NodeAnswers]
) -> Iterator[NodeProblem]:
    """Yield the current problems of a node.

    Args:
        own: the situation according to this node's report alone.
        before: its previous report.
        peers: the `status` of other running nodes, from any time in their current boots.
    """
    for row in chain(*own.actor_problems.values()):
        if row["problem"] != "crashed":  # a crash has a trace record of its own
            kind, what = f"actor_{row['problem']}", f"is {row['problem']}"
            detail = f"mailbox {row['mailbox']}"
            yield NodeProblem(kind, what, detail, actor=row["actor"], lasted_s=row["oldest_s"])
    for node in own.nodes:  # there is none if an essential actor does not answer
        yield from _disk_problems(own, node)
        setup = check_setup(attrs.evolve(own, nodes=[node, *peers]))
        for finding in (*diagnose(own.survey), *setup):
            rule = _RULES.get(finding.check)
            if rule and finding.word != "ok" and rule.is_current(before, node):
                others = [each for each in finding.nodes if each != node.id]
                what = f"{rule.what} {rule.preposition}" if others else rule.what
                yield NodeProblem(rule.kind, what, finding.seen, others)


def _disk_problems(own: Situation, node: NodeAnswers) -> Iterator[NodeProblem]:
    """One check covers all disk problems. The journal records failures itself."""
    latest_s = max((percentile(each.syncs, 0.5) or 0 for each in node.samples[-1:]), default=0)
    if own.slow_disks and latest_s > SYNC_S_MAX:
        yield NodeProblem("slow_disk", "has a slow disk", own.slow_disks[node.id])
    if own.late_disks and not own.failing_disks:
        behind_s = node.metric("journal_behind_seconds")
        detail = f"nothing saved for {behind_s:.0f} s"
        yield NodeProblem("disk_behind", "has a hanging disk", detail, lasted_s=behind_s)
