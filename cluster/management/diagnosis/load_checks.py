"""Checks of `hypercache doctor` about load: refusals, headroom, and the memory of the process.

They read the samples of the last minutes, so they see what is wrong now. In-process nodes do not
measure their load, and are left out.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from cluster.core.reserved_keys import shown_name
from cluster.core.telemetry.history import SAMPLES_MAX, STEP_S, Sample
from cluster.core.telemetry.load import BUSY_MAX, RECENT, busy_after_loss, load_of
from cluster.management.diagnosis.advice import for_load, with_restarts
from cluster.management.diagnosis.findings import Check, Finding, judged, named, nodes_that
from cluster.management.diagnosis.node_answers import BUSY_SHARE, NodeAnswers
from cluster.management.diagnosis.situation import Situation
from cluster.parsing.values import size_text

MEASURED_S_MIN: Final = 30.0
"""The load of a younger node does not count, since starting is work, too."""
PAUSE_S_MIN: Final = 2.0
"""A sample that ends this late, although its node was not busy, shows a process pause."""
RESIDENT_SHARE_MAX: Final = 0.8
"""Share of its container's memory that a process may take."""
UNLIMITED_SHARE_MAX: Final = 0.7
"""The same without `--memory-max`. Such a node goes on growing, and soon refuses writes."""


def check_load(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module."""
    yield from _floods(situation)
    yield _refusals(situation)
    yield _headroom(situation)
    if any(each.metric("container_memory_bytes") for each in situation.nodes):
        yield _containers(situation)


def _floods(situation: Situation) -> Iterator[Finding]:
    """Check for busy nodes whose clients write many large values."""
    if flooded := [each for each in situation.nodes if each.is_flooded]:
        ids = [each.id for each in flooded]
        yield judged(
            Check.LARGE_WRITES,
            named(_flood_text(x, situation.survey.large_writes.get(x.id)) for x in flooded),
            "slow down that client, or write smaller values; `hypercache doctor` names the client "
            "and the key if its identity is an administrator who may read all keys",
            headline=nodes_that(
                ids, "is flooded with large values", "are flooded with large values"
            ),
            is_warning=True,
        ).about(ids)


def _flood_text(node: NodeAnswers, top: Mapping[str, Any] | None) -> str:
    rate = size_text(int(node.metric("large_write_bytes_per_second")))
    text = f"{node.id} is busy, and receives {rate} per second in large values"
    if not top or not top["client"]:
        return text
    key = "one key"
    if "key" in top:
        key = f"the key {shown_name(top['key'].encode()).decode()!r:.100}"
    client = f"{_percent(top['client_share'])} from the client {top['client']}"
    return f"{text}: {client}, {_percent(top['key_share'])} for {key}"


def _refusals(situation: Situation) -> Finding:
    """Check whether nodes refuse requests that have waited too long, or have lately done so."""
    shed_lately = _shed_by_node(situation.nodes, RECENT)
    shed = shed_lately or _shed_by_node(situation.nodes, SAMPLES_MAX)
    when = "the last minute" if shed_lately else "the last ten minutes"
    if shed_lately:
        headline = "Overloaded nodes are refusing requests"
    else:
        headline = "Overloaded nodes refused requests a few minutes ago"
    advice = for_load(situation, shed)
    shedding = [each for each in situation.nodes if each.id in shed]
    if all(map(was_idle_when_refusing, shedding)):
        advice = "these nodes were mostly idle: look for bursts, pauses and stuck actors"
    window = RECENT if shed_lately else SAMPLES_MAX
    pauses_s = {each.id: _pause_before_refusals_s(each.samples[-window - 1 :]) for each in shedding}
    if is_over := all(pauses_s.values()):
        headline = "Nodes refused the requests that had waited during a process pause"
        advice = "find out what paused these nodes (docs/alerts/HyperCacheNodeSlow.md)"
    return judged(
        Check.REFUSALS,
        named(
            f"{node_id} refused {shed[node_id]:,} in {when}"
            + (f", after a pause of at least {int(pause_s)} s" if pause_s else "")
            for node_id, pause_s in pauses_s.items()
        ),
        advice,
        "in the last ten minutes",
        headline=headline,
        passed="No node is overloaded",
        is_warning=is_over or not shed_lately,
    ).about(shed)


def was_idle_when_refusing(node: NodeAnswers) -> bool:
    """Whether a node had CPU time to spare whenever it refused requests."""
    return all(x.busy is not None and x.busy < BUSY_SHARE / 2 for x in node.samples if x.shed)


def _pause_before_refusals_s(samples: Sequence[Sample]) -> float:
    """Return the shortest pause that refusals have followed, or 0 if any have followed none."""
    paused_s = [x.seconds - STEP_S if (x.busy or 0) < BUSY_SHARE else 0 for x in samples]
    pairs = zip(samples, pairwise([0, *paused_s]), strict=True)
    shortest_s = min(max(own_or_before) for sample, own_or_before in pairs if sample.shed)
    return shortest_s if shortest_s >= PAUSE_S_MIN else 0


def _shed_by_node(nodes: Sequence[NodeAnswers], samples: int) -> dict[str, int]:
    """Return the refusals in the latest samples, for the nodes that have any."""
    counts = {
        node.id: sum(sample.shed or 0 for sample in node.samples[-samples:]) for node in nodes
    }
    return {node_id: count for node_id, count in counts.items() if count}


def _headroom(situation: Situation) -> Finding:
    """Check whether the other nodes would have the CPU time for the work of a failed one."""
    check = Check.HEADROOM
    headline = "The cluster may be overloaded if a node fails"
    nodes = situation.nodes
    loads = {each.id: load_of(each.samples[-RECENT:]) for each in nodes}
    busy = {
        node_id: load.busy
        for node_id, load in loads.items()
        if load.busy is not None and load.seconds >= MEASURED_S_MIN
    }
    owners = sum(each.is_owner for each in nodes)
    if not busy:
        seen = "no node has measured its load for 30 s"
        return judged(
            check, wrong="", advice="", well=seen, headline=headline, passed="The load is not known"
        )
    busiest = max(busy, key=busy.__getitem__)
    seen = f"{busiest} was {_percent(busy[busiest])} busy in the last minute"
    if owners <= 1:
        return judged(
            check,
            wrong="",
            advice="",
            well=seen,
            headline=headline,
            passed="No other node shares the load",
        )
    after = busy_after_loss(busy.values(), owners)
    seen += f"; if a node fails, another may be {_percent(min(1.0, after))} busy"
    if unknown := [node_id for node_id in loads if node_id not in busy]:
        seen += f"; not measured: {named(unknown, ', ')}"
    return judged(
        check,
        seen if after > BUSY_MAX else "",
        for_load(situation, [busiest]),
        seen,
        headline=headline,
        passed="There is enough capacity if a node fails",
        is_warning=True,
    ).about([busiest])


def _percent(share: float) -> str:
    return f"{100 * share:.0f} %"


def _share_max(node: NodeAnswers) -> float:
    return RESIDENT_SHARE_MAX if node.status.get("memory_max") else UNLIMITED_SHARE_MAX


def _containers(situation: Situation) -> Finding:
    """Check whether processes come near the memory limit at which they are killed."""
    seen = {}
    for node in situation.nodes:
        limit = int(node.metric("container_memory_bytes"))
        resident = int(node.metric("resident_memory_bytes"))
        if limit and resident > _share_max(node) * limit:
            seen[node.id] = f"{node.id} uses {size_text(resident)} of {size_text(limit)}"
    return judged(
        Check.CONTAINERS,
        named(seen.values()),
        with_restarts(
            situation,
            "give these containers or machines more memory, or set a lower --memory-max "
            "(docs/operating/sizing.md#memory)",
        ),
        "none is near its limit",
        headline=nodes_that(
            seen,
            "is near the memory limit of its container",
            "are near the memory limits of their containers",
        ),
        is_warning=True,
    )
