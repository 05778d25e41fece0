"""Runs all checks of a cluster: `diagnose` turns the answers of its nodes into findings."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final

from cluster.core.ring.waiting import waiting_advice, waiting_text
from cluster.management.diagnosis.answers import ALIVE, Answer, ring_text
from cluster.management.diagnosis.data_checks import (
    check_data,
    lacks_ring,
    ring_advice,
    start_advice,
)
from cluster.management.diagnosis.findings import Finding, Survey, judged, named, nodes_that
from cluster.management.diagnosis.host_checks import check_hosts
from cluster.management.diagnosis.load_checks import check_load
from cluster.management.diagnosis.node_answers import NodeAnswers
from cluster.management.diagnosis.redis_checks import check_redis
from cluster.management.diagnosis.traffic_checks import check_traffic

SLOW_S: Final = 0.2
"""A healthy node answers much faster than this, including the connection for each question."""
OFFSET_SHARE_MAX: Final = 0.5
"""Share of `clock_offset_max` that two clocks may differ before it is reported."""


def diagnose(survey: Survey) -> Iterator[Finding]:
    """Run all checks in the order in which a person would look, beginning with the data."""
    answered = [answer for answer in survey.statuses if answer.body is not None]
    if answered:
        yield from check_data(survey)
    yield _targets(survey.unreachable)
    gone = _gone_coordinators(survey)
    yield _members([each for each in survey.statuses if each.member.id not in gone], gone)
    if not answered:
        return
    yield _ready(survey)
    yield _pace(survey)
    nodes = [NodeAnswers.of(survey, each) for each in answered]
    yield from check_load(nodes)
    yield from check_traffic(nodes)
    yield from check_redis(nodes)
    yield from check_hosts(survey)
    yield _rings(answered)
    yield _change(survey.rings)
    yield _seeds(answered, survey.statuses)
    yield _links(survey.members, survey.statuses)
    yield _clocks(answered, nodes)
    yield _releases(answered)
    yield _openness(answered)


def _targets(unreachable: Mapping[str, str]) -> Finding:
    wrong = named(f"{target}: {_after(target, reason)}" for target, reason in unreachable.items())
    advice = "start the node, or name another with --target; check host, port and firewall"
    headline = "A target does not answer" if len(unreachable) == 1 else "Targets do not answer"
    return judged("targets answer", wrong, advice, headline=headline)


def _after(address: str, reason: str) -> str:
    """Return a reason without the address at its start, which stands before it already."""
    return reason.removeprefix(f"{address} ")


def _gone_coordinators(survey: Survey) -> Sequence[str]:
    """Return silent nodes that own nothing.

    The cluster does not need them, and the other nodes forget them soon.
    """
    coordinators = {
        each["id"]
        for answer in survey.members
        if answer.body is not None
        for each in answer.body["members"]
        if each.get("role") == "coordinator"
    }
    silent = [answer.member.id for answer in survey.statuses if answer.body is None]
    return [node_id for node_id in silent if node_id in coordinators]


def _members(statuses: Sequence[Answer], gone: Sequence[str]) -> Finding:
    check = "members answer"
    if not statuses:
        return judged(
            check, "no member is known", "name a node by --target", headline="No node answers"
        )
    silent = [each for each in statuses if each.body is None]
    wrong = named(
        f"{each.member.id} at {each.member.address}: {_after(each.member.address, each.error)}"
        for each in silent
    )
    ids = [each.member.id for each in silent]
    if wrong and all(_is_hidden(each, statuses) for each in silent):
        advice = "ask from where their addresses can be reached, too; nodes see them alive"
        hidden = "cannot be reached from here"
        headline = nodes_that(ids, hidden, hidden)
        return judged(check, wrong, advice, headline=headline, is_warning=True)
    has_disks = any(each.body and each.body.get("disk") for each in statuses)
    advice = (
        f"{start_advice(ids, has_disks=has_disks)}; if a node still runs, check that others can "
        "reach its --advertise, or restart it"
    )
    away = f"; away, and owns nothing: {named(gone, ', ')}" if gone else ""
    well = named((each.member.id for each in statuses), ", ") + away
    headline = nodes_that(ids, "does not answer", "do not answer")
    return judged(check, wrong, advice, well, headline=headline)


def _is_hidden(silent: Answer, statuses: Sequence[Answer]) -> bool:
    """Whether other nodes reach a silent one that this machine cannot reach.

    That is so behind a forwarded port.
    """
    is_outside = any(each.member.target for each in statuses)
    return is_outside and silent.member.state == ALIVE


def _ready(survey: Survey) -> Finding:
    waiting = [each for each in survey.statuses if each.body and not each.body["ready"]]
    wrong = named(f"{each.member.id}: {each.body['reason']}" for each in waiting)
    advice = [ring_advice(survey)] if any(lacks_ring(each) for each in waiting) else []
    if any(each.body.get("warming") for each in waiting if not lacks_ring(each)):
        advice.append(
            "nodes recover their replicas from the others: restart none of these meanwhile"
        )
    told = "; ".join(advice) or "look again in a minute: it passes, or the reason says what to do"
    headline = nodes_that((each.member.id for each in waiting), "is not ready", "are not ready")
    return judged("nodes are ready", wrong, told, "all that answer", headline=headline)


def _pace(survey: Survey) -> Finding:
    """Check for nodes that answered every question slowly: a single late answer may be chance."""
    took_s: dict[str, float] = {}
    for answer in (*survey.statuses, *survey.members, *survey.rings):
        if answer.body is not None:
            node_id = answer.member.id
            took_s[node_id] = min(answer.took_s, took_s.get(node_id, answer.took_s))
    slow = {node_id: each for node_id, each in took_s.items() if each > SLOW_S}
    advice = (
        "look for what keeps these machines busy (docs/alerts/HyperCacheNodeSlow.md); "
        "if all are slow, at the network and this machine"
    )
    return judged(
        "nodes answer quickly",
        named((f"{node_id} in {each * 1000:.0f} ms" for node_id, each in slow.items()), ", "),
        advice,
        f"in {max(took_s.values()) * 1000:.0f} ms at most",
        headline=nodes_that(slow, "answers slowly", "answer slowly"),
        is_warning=True,
    )


def _rings(answered: Sequence[Answer]) -> Finding:
    rings = {
        each.member.id: ring_text(each.body["ring"]) for each in answered if not lacks_ring(each)
    }
    advice = (
        "clusters that were bootstrapped separately never merge: stop the smaller part, start its "
        "nodes again with --seed of the larger one and without --bootstrap-expect"
    )
    return _same("one ring on all nodes", "ring", rings, advice)


def _change(rings: Sequence[Answer]) -> Finding:
    """Check whether a ring change waits for an unreachable node, or for a disk."""
    changes = [each.body["change"] for each in rings if each.body and each.body.get("change")]
    away = sorted({node for change in changes for node in change.get("waits_for", ())})
    texts = ", ".join(dict.fromkeys(change["text"] for change in changes))
    disks = sorted({node for change in changes for node in change.get("waits_for_disks", ())})
    wrong = f"{texts}: {waiting_text(away, disks)}" if away or disks else ""
    well = f"under way: {texts}" if texts else "none is under way"
    return judged(
        "a change of the ring goes on",
        wrong,
        waiting_advice(away),
        well,
        headline="A ring change is stuck",
        passed="No ring change is stuck",
    )


def _seeds(answered: Sequence[Answer], statuses: Sequence[Answer]) -> Finding:
    """Check for seeds that lead nowhere; members that do not answer have their own check."""
    members = {answer.member.address for answer in statuses}
    wrong = named(
        f"{answer.member.id} cannot connect to {each['address']}: {each['reason']}"
        for answer in answered
        for each in answer.body.get("silent", ())
        if each["seed"] and each["address"] not in members
    )
    advice = "correct --seed of these nodes, or start the node that is meant"
    return judged("seeds lead to nodes", wrong, advice, headline="A seed cannot be reached")


def _links(members: Sequence[Answer], statuses: Sequence[Answer]) -> Finding:
    """Check which members do not see which others; silent members have their own check."""
    silent = {each.member.id for each in statuses if each.body is None}
    wrong = named(
        f"{answer.member.id} sees {each['id']} {each['state']}"
        for answer in members
        if answer.body is not None
        for each in answer.body["members"]
        if each["state"] != ALIVE and each["id"] not in silent
    )
    advice = "check firewall and --advertise between these nodes, and the log of both"
    return judged(
        "every member reaches every other",
        wrong,
        advice,
        "all that answer",
        headline="Some nodes cannot reach each other",
        passed="Nodes reach each other",
    )


def _clocks(answered: Sequence[Answer], nodes: Sequence[NodeAnswers]) -> Finding:
    """Check what the nodes have found out about their clocks, and compare these.

    The comparison is by this machine's clock. Its uncertainty is half of the two longest round
    trips.
    """
    limit_ms = OFFSET_SHARE_MAX * min(each.body["clock_offset_max_ms"] for each in answered)
    advice = "run a time service (chrony, ntpd) on all machines; meanwhile nodes go by the majority"
    own_ms = {each.id: each.metric("clock_offset_seconds") * 1000 for each in nodes}
    wrong = named(
        f"{node_id} is {abs(off_ms):.0f} ms {'ahead of' if off_ms > 0 else 'behind'} most others"
        for node_id, off_ms in own_ms.items()
        if abs(off_ms) > limit_ms
    )
    headline = "The clocks of the nodes differ"
    if wrong:
        return judged("clocks agree", wrong, advice, headline=headline)
    offsets = {each.member.id: _offset_ms(each) for each in answered}
    doubt_ms = sum(sorted(each.took_s * 500 for each in answered)[-2:])
    spread_ms = max(offsets.values()) - min(offsets.values())
    seen = f"{spread_ms:.0f} ms apart at most (give or take {doubt_ms:.0f} ms)"
    is_off = spread_ms - doubt_ms > limit_ms
    wrong = f"{seen}: {_who_is_off(offsets, limit_ms)}" if is_off else ""
    return judged("clocks agree", wrong, advice, seen, headline=headline)


def _who_is_off(offsets: Mapping[str, float], limit_ms: float) -> str:
    """Name the nodes whose clocks are wrong if most agree, else those with the extreme clocks."""
    middle_ms = sorted(offsets.values())[(len(offsets) - 1) // 2]
    wrong = {
        node_id: offset_ms - middle_ms
        for node_id, offset_ms in offsets.items()
        if abs(offset_ms - middle_ms) > limit_ms
    }
    if 2 * len(wrong) >= len(offsets) or not wrong:
        first, last = min(offsets, key=offsets.__getitem__), max(offsets, key=offsets.__getitem__)
        return f"{first} is behind, {last} is ahead"
    texts = (
        f"{node_id} is {'ahead of' if off_ms > 0 else 'behind'} the others"
        for node_id, off_ms in wrong.items()
    )
    return named(texts, ", ")


def _offset_ms(answer: Answer) -> float:
    return float(answer.body["wall_ms"]) - (answer.sent_s + answer.took_s / 2) * 1000


def _releases(answered: Sequence[Answer]) -> Finding:
    versions = {
        answer.member.id: f"{answer.body['release']} (protocol {answer.body['protocol']})"
        for answer in answered
    }
    advice = "finish the upgrade: neighbouring releases work together, but not for ever"
    return _same("one release", "release", versions, advice)


def _openness(answered: Sequence[Answer]) -> Finding:
    """Check for nodes that accept clients without credentials or TLS.

    That is only a warning, since it may be intended.
    """
    found = [
        (text, each.member.id, advice)
        for each in answered
        for field, advice in _OPENNESS.items()
        for text in _texts(each.body.get(field))
    ]
    return judged(
        "nobody else gets in",
        named(f"{node_id}: {text}" for text, node_id, _ in found),
        "; ".join(dict.fromkeys(advice for *_, advice in found)),
        "as far as the nodes know",
        headline=nodes_that((each for _, each, _ in found), "is unprotected", "are unprotected"),
        passed="No node is open by accident",
        is_warning=True,
    )


_OPENNESS: Final = {
    "open": "docs/security.md: name identities, or confirm by --insecure that this is meant to be",
    "lenient": "docs/security.md, A running cluster: finish the change; it protects nobody before",
}
"""Advice for each field of the status in which nodes report open access."""


def _texts(said: str | Sequence[str] | None) -> Sequence[str]:
    return [said] if isinstance(said, str) and said else said or ()


def _same(check: str, noun: str, by_node: Mapping[str, str], advice: str) -> Finding:
    """Check that all nodes report the same value; `noun` says what the values are."""
    pairs = sorted((value, node_id) for node_id, value in by_node.items())
    groups = {
        value: named((node_id for _, node_id in group), ", ")
        for value, group in groupby(pairs, key=lambda pair: pair[0])
    }
    wrong = "; ".join(f"{value}: {nodes}" for value, nodes in groups.items())
    return judged(
        check,
        wrong if len(groups) > 1 else "",
        advice,
        next(iter(groups), "none yet"),
        headline=f"Nodes have different {noun}s",
        passed=f"Nodes have the same {noun}",
    )
