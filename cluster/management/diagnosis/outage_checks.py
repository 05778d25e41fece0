"""Checks of `hypercache doctor` for an outage: its causes first, and then their consequences."""

from collections.abc import Iterator, Mapping, Sequence

from cluster.core.ring.waiting import (
    STALLED_ADVICE,
    rows_text,
    stalled_text,
    waiting_advice,
    waiting_text,
)
from cluster.management.diagnosis import advice
from cluster.management.diagnosis.answers import Answer, ring_text
from cluster.management.diagnosis.findings import (
    Check,
    Finding,
    grouped,
    judged,
    named,
    nodes_that,
    share_text,
)
from cluster.management.diagnosis.node_answers import NodeAnswers
from cluster.management.diagnosis.situation import Cut, Presence, Situation
from cluster.net.dial_causes import DialCause


def check_outage(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module, in the order in which their faults have to be mended."""
    if not situation.nodes:
        yield _targets(situation)
        yield _members(situation)
        return
    if situation.strays:
        yield _conflict(situation)
    yield _links(situation)
    yield _members(situation)
    yield _targets(situation)
    yield _seeds(situation)
    if not situation.strays:
        yield _rings(situation)
    yield _change(situation)
    yield _ready(situation)
    yield _quorums(situation)


def _conflict(situation: Situation) -> Finding:
    return judged(
        Check.RINGS,
        grouped(_rings_by_node(situation)),
        advice.for_strays(situation),
        headline="Nodes have different rings",
    )


def _rings(situation: Situation) -> Finding:
    """Check for nodes that have missed a ring change."""
    rings = _rings_by_node(situation)
    distinct = set(rings.values())
    return judged(
        Check.RINGS,
        grouped(rings) if len(distinct) > 1 else "",
        _unless_caused(situation, "wait: a ring change is still propagating"),
        min(distinct, default="none yet"),
        headline="Some nodes have an outdated ring",
        passed="Nodes have the same ring",
    )


def _rings_by_node(situation: Situation) -> dict[str, str]:
    return {each.id: ring_text(each.status["ring"]) for each in situation.nodes if each.has_ring}


def _unless_caused(situation: Situation, own: str) -> str:
    """Return the own advice of a check, unless a fault has to be mended first."""
    return advice.as_consequence(situation) if situation.is_broken else own


def _links(situation: Situation) -> Finding:
    sides = advice.sides_of(situation.cuts)
    headline = "Some nodes cannot reach each other"
    if len(sides) == 1:
        [(isolated, others)] = sides.items()
        headline = f"Node {isolated} is cut off from {named(others, ', ')}"
        if len(others) == 1:  # either end may be at fault
            sides[others[0]] = [isolated]
    if one_way := situation.one_way_cuts:
        headline = _one_way_text(one_way)
    if odd := advice.odd_nodes(situation):
        headline = nodes_that(odd, "is rejected by the others", "are rejected by the others")
    elif situation.refusals:
        headline = "Nodes refuse each other"
    elif situation.cuts and all(each.cause is DialCause.NO_ROOM for each in situation.cuts):
        headline = _no_room_text(situation)
    return judged(
        Check.LINKS,
        named(map(_cut_text, situation.cuts)),
        advice.for_cuts(situation),
        "all that answer",
        headline=headline,
        passed="Nodes reach each other",
    ).about(odd or one_way or sides)


def _no_room_text(situation: Situation) -> str:
    return nodes_that(situation.without_room, *["cannot accept connections"] * 2)


def _one_way_text(cuts: Mapping[str, Sequence[str]]) -> str:
    return named(
        f"Messages from {named(sources, ', ')} do not reach {target}, but its own arrive"
        for target, sources in cuts.items()
    )


def _cut_text(cut: Cut) -> str:
    """Describe a cut. The text of a refused secret blames the dialler, which may well be right."""
    reason = "their secrets differ" if cut.cause is DialCause.SECRET else cut.reason
    return f"{cut.source} cannot reach {cut.target} ({reason})"


def _members(situation: Situation) -> Finding:
    """Check that all members answer, except those that are away and own no keys."""
    check = Check.MEMBERS
    statuses = situation.survey.statuses
    if not statuses:
        wrong = "no member is known"
        return judged(check, wrong, "specify a node with --target", headline="No node answers")
    dismissed = situation.that_are(Presence.DISMISSED)
    excused = dismissed + situation.that_are(Presence.STALLED)  # `check_actors` reports the latter
    missed = [each for each in statuses if each.body is None and each.member.id not in excused]
    wrong = named(_absence(situation, each) for each in missed)
    silent = situation.that_are(Presence.SILENT)
    down = situation.that_are(Presence.DOWN)
    if missed and not (silent or down):
        return _hidden(situation, check, wrong)
    well = named((each.id for each in situation.nodes), ", ")
    if dismissed:
        well += f"; absent, but not owning keys: {named(dismissed, ', ')}"
    headline = nodes_that(down, "is down", "are down")
    if silent:
        headline = nodes_that(sorted(silent + down), "does not answer", "do not answer")
        if (one_way := situation.one_way_cuts).keys() == {*silent, *down}:
            headline = _one_way_text(one_way)
    successors = (
        f"stop {successor}, which has taken the address of {node_id}"
        for node_id in down
        if (successor := situation.successor_of(node_id))
    )
    remedy = advice.joined(
        named(successors),
        advice.for_absent(situation, silent, down),
        advice.for_replacing(situation),
    )
    return judged(check, wrong, remedy, well, headline=headline).about(x.member.id for x in missed)


def _absence(situation: Situation, silent: Answer) -> str:
    """Describe a member that has not answered, with what other nodes know of it."""
    member = silent.member
    text = f"{member.id} at {member.address}: {_without_address(member.address, silent.error)}"
    if situation.absent[member.id] is Presence.HIDDEN and silent.cause is not DialCause.NO_ROOM:
        return f"{text}, but other nodes reach it"
    if silent.cause is DialCause.NOT_LISTENING:
        return text
    for node in situation.nodes:
        if node.dial_cause(member.address) is DialCause.NOT_LISTENING:
            return f"{text} ({node.id}: {node.dial_failure(member.address)})"
    return text


def _hidden(situation: Situation, check: str, seen: str) -> Finding:
    """Report members that run, and that only the asker cannot reach.

    That is to be expected behind a forwarded port. Silence alone does not show a network fault.
    """
    hidden = situation.that_are(Presence.HIDDEN)
    asker = situation.survey.asker
    here = asker or "here"
    otherwise = "ask from another machine, or give a slow node a longer --timeout"
    if asker:
        otherwise = "check whether the machines are busy, or open another node's console"
    remedy = f"check the network from {here} and the node's log, {otherwise}"
    predicate = f"cannot be reached from {here}"
    if situation.without_room == sorted(hidden):
        remedy, predicate = advice.MAKING_ROOM, "cannot accept connections"
    remedy = f"do not restart {named(hidden, ', ')}: {remedy}"
    if refusing := situation.that_are(Presence.REFUSING):
        hidden += refusing
        remedy = advice.as_consequence(situation)
    return judged(
        check,
        seen,
        remedy,
        headline=nodes_that(hidden, predicate, predicate),
        is_warning=any(each.member.target for each in situation.survey.statuses),
    ).about(hidden)


def _without_address(address: str, reason: str) -> str:
    """Return a reason without the address at its start, which stands before it already."""
    return reason.removeprefix(f"{address} ").removeprefix(f"cannot connect to {address}: ")


def _targets(situation: Situation) -> Finding:
    """Check that all addresses of `--target` answer."""
    unreachable = {x.member.address: x for x in situation.survey.unreachable if not x.partial}
    starting = advice.for_addresses(
        situation, {address: each.cause for address, each in unreachable.items()}
    )
    remedy = _unless_caused(situation, f"{starting}; if there is no such node, correct --target")
    if not situation.survey.statuses:
        remedy = f"check --target, and list all nodes; if none answers, {starting}"
    if all(each.cause is DialCause.NO_ROOM for each in unreachable.values()):
        remedy = advice.MAKING_ROOM
    return judged(
        Check.TARGETS,
        named(
            f"{target}: {_without_address(target, each.error)}"
            for target, each in unreachable.items()
        ),
        remedy,
        headline="A target does not answer" if len(unreachable) == 1 else "Targets do not answer",
    )


def _seeds(situation: Situation) -> Finding:
    """Check for seeds that lead nowhere; members that do not answer have their own check."""
    failures = situation.failed_seeds
    return judged(
        "seeds lead to nodes",
        named(f"{x.source} cannot connect to {x.target}: {x.reason}" for x in failures),
        advice.for_seeds(situation),
        headline="A seed cannot be reached",
        passed="Seeds are reachable",
    )


def _change(situation: Situation) -> Finding:
    """Check whether a ring change waits for an unreachable node or a disk, or has stalled."""
    changes = [each.ring["change"] for each in situation.with_ring if each.ring.get("change")]
    away = sorted({node for change in changes for node in change.get("waits_for", ())})
    disks = sorted({node for change in changes for node in change.get("waits_for_disks", ())})
    joining = {node for change in changes for node in change.get("join", ())}
    # A node that has just started reports too little.
    problem = stalled_text(max((change.get("stalled_s", 0) for change in changes), default=0))
    remedy = STALLED_ADVICE
    rows = sorted({node for change in changes for node in change.get("waits_for_rows", ())})
    if problem and rows:
        problem += f", and {rows_text(rows)}"
    if away or disks:
        problem, remedy = waiting_text(away, disks), waiting_advice(away)
    if disks and not away:
        remedy = advice.for_disks_in_change(situation, disks)
    if away and joining.issuperset(away):
        remedy = "wait: a change is cancelled when a joining node has been unreachable for 10 s"
    texts = ", ".join(dict.fromkeys(change["text"] for change in changes))
    return judged(
        Check.CHANGE,
        f"{texts}: {problem}" if problem else "",
        _unless_caused(situation, remedy),
        f"under way: {texts}" if texts else "none is under way",
        headline="A ring change is stuck",
        passed="No ring change is stuck",
    ).about([*away, *disks])


def _ready(situation: Situation) -> Finding:
    waiting = [each for each in situation.nodes if not each.status["ready"]]
    return judged(
        Check.READY,
        named(f"{each.id}: {each.status['reason']}" for each in waiting),
        _for_waiting(situation),
        "all that answer",
        headline=nodes_that((each.id for each in waiting), "is not ready", "are not ready"),
    )


def _for_waiting(situation: Situation) -> str:
    """Return the advice about nodes that cannot serve keys."""
    if situation.is_broken:
        return advice.as_consequence(situation)
    if not situation.with_ring:
        return (
            advice.for_seeds(situation)
            if situation.failed_seeds
            else advice.for_founding(situation)
        )
    if stuck := [each for each in situation.void if each in situation.late_disks]:
        return advice.joined(
            advice.for_late_disks(situation, stuck), advice.keep_running(situation)
        )
    if situation.too_small:
        return advice.joined(advice.for_too_small(situation), advice.keep_running(situation))
    if recovering := situation.recovering:
        waiting = f"wait until the replicas of {named(recovering, ', ')} are complete again"
        return advice.joined(waiting, advice.keep_running(situation))
    return "wait a minute, and if this persists, act on the reason that the node reports"


def _quorums(situation: Situation) -> Finding:
    """Check that every node finds a majority of the owners of every key."""
    check = Check.QUORUMS
    remedy = _for_waiting(situation)
    if not situation.with_ring:
        wrong = "no key can be read or written: no node has a ring yet"
        return judged(check, wrong, remedy, headline="The cluster has not formed yet")
    shares = {each.id: _part_without_quorum(each) for each in situation.with_ring}
    affected = [node_id for node_id, share in shares.items() if share]
    wrong = named(f"{each} has no quorum for {share_text(shares[each])}" for each in affected)
    headline = f"{share_text(min(shares.values())).capitalize()} are unavailable at QUORUM"
    if len(affected) < len(shares):
        headline = nodes_that(affected, "cannot serve all keys", "cannot serve all keys")
        remedy += "; meanwhile the other nodes serve them"
    elif any(each.is_owner and each.id not in situation.recovering for each in situation.with_ring):
        remedy += "; meanwhile clients can read the remaining replicas at consistency level ONE"
    return judged(check, wrong, remedy, "all of them, at QUORUM", headline=headline)


def _part_without_quorum(node: NodeAnswers) -> float:
    """Return the share of all keys for which a node finds no majority of complete replicas."""
    return float(
        node.status.get("partitions_without_quorum", 0) / max(1, node.status.get("partitions", 0))
    )
