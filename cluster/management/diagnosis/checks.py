"""Runs all checks of a cluster: `diagnose` turns the answers of its nodes into findings."""

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.management.diagnosis.actor_checks import check_actors
from cluster.management.diagnosis.advice import with_restarts
from cluster.management.diagnosis.answers import Answer
from cluster.management.diagnosis.application_checks import check_application
from cluster.management.diagnosis.backup_checks import check_backups
from cluster.management.diagnosis.causes import with_causes
from cluster.management.diagnosis.client_checks import check_clients
from cluster.management.diagnosis.data_checks import check_data
from cluster.management.diagnosis.fault_checks import check_faults
from cluster.management.diagnosis.findings import (
    WORDS,
    Check,
    Finding,
    Survey,
    judged,
    named,
    nodes_that,
)
from cluster.management.diagnosis.host_checks import check_hosts
from cluster.management.diagnosis.load_checks import check_load
from cluster.management.diagnosis.member_checks import check_members
from cluster.management.diagnosis.network_checks import check_network
from cluster.management.diagnosis.node_answers import NodeAnswers
from cluster.management.diagnosis.outage_checks import check_outage
from cluster.management.diagnosis.pause_checks import check_pauses
from cluster.management.diagnosis.plugin_checks import check_plugins
from cluster.management.diagnosis.redis_checks import check_redis
from cluster.management.diagnosis.setup_checks import check_setup
from cluster.management.diagnosis.situation import Situation
from cluster.management.diagnosis.traffic_checks import check_traffic

OFFSET_SHARE_MAX: Final = 0.5
"""Share of `clock_offset_max` that two clocks may differ before it is reported."""


def diagnose(survey: Survey) -> list[Finding]:
    """Return the findings of all checks by severity, and within it causes before consequences."""
    situation = Situation.of(survey)
    findings = with_causes(situation, list(_check_all(situation)))
    return sorted(findings, key=lambda each: (WORDS.index(each.word), bool(each.caused_by)))


def _check_all(situation: Situation) -> Iterator[Finding]:
    yield from check_faults(situation)
    yield from check_actors(situation)
    yield from check_plugins(situation)
    yield from check_outage(situation)
    if not situation.nodes:
        return
    answered = [answer for answer in situation.survey.statuses if answer.body is not None]
    yield from check_members(situation)
    yield from check_pauses(situation)
    yield from check_data(situation)
    yield from check_network(situation)
    yield _pace(situation)
    yield from check_load(situation)
    yield from check_clients(situation)
    yield from check_traffic(situation)
    yield from check_application(situation)
    yield from check_redis(situation)
    yield from check_hosts(situation)
    yield _clocks(answered, situation.nodes)
    yield from check_setup(situation)
    yield from check_backups(situation.nodes)
    yield _openness(situation)


def _pace(situation: Situation) -> Finding:
    """Check for nodes that answered every question slowly: a single late answer may be chance."""
    took_s, slow = situation.answer_times_s, situation.slow_answers
    here = situation.survey.asker or "this machine"
    advice = (
        "find out what keeps these machines busy (docs/alerts/HyperCacheNodeSlow.md); "
        f"if all nodes are slow, check the network and {here}"
    )
    # Nodes that are not busy and exchange probes are only far away from here.
    if slow.keys() <= set[str]().union(*situation.by_link("peer_round_trip_seconds", min)):
        advice = f"these nodes are not busy: check the load of {here}, and its distance and network"
    return judged(
        Check.PACE,
        named((f"{node_id} in {each * 1000:.0f} ms" for node_id, each in slow.items()), ", "),
        advice,
        f"in {max(took_s.values()) * 1000:.0f} ms at most",
        headline=nodes_that(slow, "answers slowly", "answer slowly"),
        is_warning=True,
    ).about(slow)


def _clocks(answered: Sequence[Answer], nodes: Sequence[NodeAnswers]) -> Finding:
    """Check what the nodes have found out about their clocks, and compare these.

    The comparison is by this machine's clock. Its uncertainty is half of the two longest round
    trips.
    """
    limit_ms = OFFSET_SHARE_MAX * min(each.body["clock_offset_max_ms"] for each in answered)
    advice = "run a time service (chrony, ntpd) on {}; meanwhile nodes use the majority's time"
    own_ms = {each.id: each.metric("clock_offset_seconds") * 1000 for each in nodes}
    off = {node_id: off_ms for node_id, off_ms in own_ms.items() if abs(off_ms) > limit_ms}
    if off:
        return judged(
            Check.CLOCKS,
            named(
                f"{node_id} is {abs(ms):.0f} ms {'ahead of' if ms > 0 else 'behind'} most others"
                for node_id, ms in off.items()
            ),
            advice.format(named(off, ", ")),
            headline=nodes_that(off, "has a wrong clock", "have wrong clocks"),
        ).about(off)
    advice = advice.format("all machines")
    headline = "The clocks of the nodes differ"
    offsets = {each.member.id: _offset_ms(each) for each in answered}
    one_way_ms = sorted(each.took_s * 1000 / 2 for each in answered)
    uncertainty_ms = sum(one_way_ms[-2:])
    spread_ms = max(offsets.values()) - min(offsets.values())
    seen = f"{spread_ms:.0f} ms apart at most (give or take {uncertainty_ms:.0f} ms)"
    is_off = spread_ms - uncertainty_ms > limit_ms
    by_time = sorted(offsets, key=offsets.__getitem__)  # only the nodes tell which one is wrong
    wrong = f"{seen}: {by_time[0]} is behind, {by_time[-1]} is ahead" if is_off else ""
    return judged(Check.CLOCKS, wrong, advice, seen, headline=headline)


def _offset_ms(answer: Answer) -> float:
    """How far a node's clock is ahead of this machine's, at the middle of the round trip."""
    return float(answer.body["wall_ms"]) - (answer.sent_s + answer.took_s / 2) * 1000


def _openness(situation: Situation) -> Finding:
    """Check for nodes that accept clients without credentials or TLS.

    That is only a warning, since it may be intended.
    """
    found = [
        (text, each.id, advice)
        for each in situation.nodes
        for field, advice in _OPENNESS.items()
        for text in _texts(each.status.get(field))
    ]
    return judged(
        "nobody else gets in",
        named(f"{node_id}: {text}" for text, node_id, _ in found),
        with_restarts(situation, "; ".join(dict.fromkeys(advice for *_, advice in found))),
        "as far as the nodes know",
        headline=nodes_that((each for _, each, _ in found), "is unprotected", "are unprotected"),
        passed="No node is open by accident",
        is_warning=True,
    )


_OPENNESS: Final = {
    "open": "set up identities and TLS (docs/security.md)",
    "lenient": "finish the change (docs/security.md): nothing is protected until then",
}
"""Advice for each field of the status in which nodes report open access."""


def _texts(field: str | Sequence[str] | None) -> Sequence[str]:
    """Return the texts in a field of `status`, which has none, one or several."""
    if not field:
        return ()
    return [field] if isinstance(field, str) else field
