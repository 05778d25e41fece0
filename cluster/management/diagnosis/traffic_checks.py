"""Checks of `hypercache doctor` about connections and the work of nodes in the background.

They read counters, which begin when a node starts, so they see averages since then. What is wrong
now shows in the other checks; these are warnings.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.management.diagnosis.advice import (
    MAKING_ROOM,
    for_late_answers,
    for_load,
    when_settled,
    with_restarts,
)
from cluster.management.diagnosis.answers import ALIVE
from cluster.management.diagnosis.findings import Check, Finding, judged, named, nodes_that
from cluster.management.diagnosis.node_answers import BUSY_SHARE, NodeAnswers, age_text
from cluster.management.diagnosis.situation import Situation

REFUTATIONS_MAX: Final = 12.0
"""How often an hour a node may have to refute that it is dead."""
HINT_AGE_S_MAX: Final = 900.0
"""How long hints may wait for a node that can be reached."""
GAP_S_MAX: Final = 600.0
"""Time within which each pair of nodes has to compare its replicas."""
CONNECTIONS_SHARE_MAX: Final = 0.9
"""Share of the connections that a node accepts which may be open."""


def check_traffic(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module; at least one node must have answered."""
    nodes = situation.nodes
    yield _load(situation)
    yield from _stalls(situation)
    yield _suspicions(situation)
    yield _hints(situation)
    yield _comparisons(situation)
    yield _connections(nodes)
    yield from _accepts(nodes)
    if any(each.metric("resp_transactions_total") for each in nodes):
        yield _transactions(nodes)
    yield from _pops(situation)


def _warning(
    check: str, seen: Sequence[str], advice: str, well: str, headline: str, *, passed: str = ""
) -> Finding:
    return judged(
        check, named(seen), advice, well, headline=headline, passed=passed, is_warning=True
    )


def _load(situation: Situation) -> Finding:
    """Check whether nodes lack CPU time, because of their own load or that of their machines."""
    nodes = situation.short_of_cpu
    ids = [each.id for each in nodes]
    starved = {x.id: share for x in nodes if (share := x.cpu_wait_share) >= BUSY_SHARE}
    seen = [
        f"{x.id} had no core available for up to {100 * starved[x.id]:.0f} % of the time"
        if x.id in starved
        else _lag_text(x)
        for x in nodes
    ]
    advice = (
        "look for other programs, CPU limits, swapping and process pauses on these machines "
        "(docs/alerts/HyperCacheNodeSlow.md); "
    )
    if len(starved) == len(nodes):
        advice += "give each node its own core: a restart does not help"
    else:
        advice += f"if a node uses a whole core: {for_load(situation, ids)}"
    headline = nodes_that(ids, "has been short of CPU time", "have been short of CPU time")
    well, passed = "no node is both late and busy", "Nodes have enough CPU time"
    return _warning(Check.CPU, seen, advice, well, headline, passed=passed).about(ids)


def _stalls(situation: Situation) -> Iterator[Finding]:
    if nodes := situation.stalling:
        ids = [each.id for each in nodes]
        advice = (
            "no overload was measured: look for process pauses, swapping, CPU limits and slow "
            "handlers on these nodes (docs/alerts/HyperCacheNodeSlow.md)"
        )
        headline = nodes_that(ids, "has often stalled", "have often stalled")
        yield _warning(Check.STALLS, [*map(_lag_text, nodes)], advice, "", headline).about(ids)


def _lag_text(node: NodeAnswers) -> str:
    return f"{node.id}: timers fire {node.percentile('loop_lag_seconds', 'p99') * 1000:.0f} ms late"


def _suspicions(situation: Situation) -> Finding:
    """Check for nodes that others take for dead although they run."""
    seen = [
        f"{each.id}: {often:.0f} times an hour"
        for each in situation.nodes
        if (often := each.in_an_hour("refutations_total")) > REFUTATIONS_MAX
    ]
    advice = for_late_answers(situation)
    headline = "Running nodes are often suspected of having failed"
    check, passed = Check.SUSPICIONS, "Failure detection is stable"
    return _warning(check, seen, advice, "few false suspicions", headline, passed=passed)


def _hints(situation: Situation) -> Finding:
    """Check for hints that wait although all members can be reached."""
    seen = []
    for node in situation.nodes:
        age_s = node.metric("hints_oldest_age_seconds")
        members = node.members.get("members", ())
        if age_s > HINT_AGE_S_MAX and all(row["state"] == ALIVE for row in members):
            seen.append(f"{node.id} has held hints for {age_text(age_s)}")
    syncing = when_settled(situation, "hypercache sync repairs its replicas without hints")
    advice = f"look for a node that is full or slow, or whose clock is wrong; {syncing}"
    well = "no hints wait for reachable nodes"
    return _warning(Check.HINTS, seen, advice, well, "Missed writes are not delivered")


def _comparisons(situation: Situation) -> Finding:
    """Check whether owners compare their replicas."""
    seen = [
        f"{each.id} has not compared them with another node for {age_text(gap_s)}"
        for each in situation.nodes
        if (gap_s := each.metric("repair_gap_seconds")) > GAP_S_MAX
    ]
    advice = when_settled(situation, "hypercache sync compares them, and reports any errors")
    return _warning(
        Check.COMPARISONS,
        seen,
        advice,
        "within the last 10 minutes",
        "Replicas are not being compared",
        passed="Replicas are compared",
    )


def _connections(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check whether nodes will soon refuse connections."""
    seen = []
    for node in nodes:
        counts = node.by_label("connections", "kind")
        for kind, limit in node.by_label("connections_max", "kind").items():
            count = counts.get(kind, 0.0)
            if count > CONNECTIONS_SHARE_MAX * limit:
                seen.append(f"{node.id} has {count:.0f} of {limit:.0f} {kind} connections open")
    headline = "Connection slots are running out"
    return _warning(Check.CONNECTIONS, seen, MAKING_ROOM, "at all nodes", headline)


def _accepts(nodes: Sequence[NodeAnswers]) -> Iterator[Finding]:
    """Check for nodes whose system has failed to accept connections."""
    if ids := [x.id for x in nodes if any(each.failed_accepts for each in x.samples)]:
        seen = [f"{each} ran out of open files or socket memory; see its log" for each in ids]
        headline = nodes_that(ids, *["could not accept connections in the last ten minutes"] * 2)
        yield _warning(Check.ACCEPTS, seen, MAKING_ROOM, "", headline).about(ids)


def _pops(situation: Situation) -> Iterator[Finding]:
    """Check for workers that lose a task if their node dies while it answers their pop."""
    seen = [
        f"{each.id}: {count:.0f} blocking pops were not protected by redelivery"
        for each in situation.nodes
        if (count := each.metric("ordered_unprotected_pops_total"))
    ]
    advice = with_restarts(
        situation,
        "if they take tasks that may run twice (Huey, taskiq, RQ with several queues), give all "
        "nodes --resp-redeliver all (docs/queues.md)",
    )
    if seen:
        yield _warning("popped tasks are kept", seen, advice, "", "A node failure can lose a task")


def _transactions(nodes: Sequence[NodeAnswers]) -> Finding:
    """Check for transactions of Redis clients that need one step over several keys."""
    seen = [
        f"{each.id}: {count:.0f} were partially executed since it started "
        f"{age_text(each.uptime_s)} ago"
        for each in nodes
        if (count := each.metric("resp_transactions_total", outcome="partial"))
    ]
    several = sum(each.metric("resp_transactions_total", scope="several_keys") for each in nodes)
    well = f"{several:.0f} used several keys, one key at a time" if several else "all used one key"
    advice = (
        "the logs of these nodes name the clients and commands; give such a program the address "
        "of --resp-ordered, or keep its transactions to one key (docs/redis.md, Transactions)"
    )
    return _warning(
        "Redis transactions are whole",
        seen,
        advice,
        well,
        "Redis transactions over several keys were not atomic",
        passed="No Redis transaction was partially executed",
    )
