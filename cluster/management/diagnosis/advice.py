"""Says what to do in a `Situation`, so that obeying loses no write and no command is refused.

The order of the remedies matters. A node that starts behind a broken link, or while the only one
with its keys is silent, may begin without writes that could have been kept. So the network and
silent nodes come first, and nodes are started afterwards.
"""

from collections import Counter
from collections.abc import Sequence

from cluster.management.diagnosis.findings import named
from cluster.management.diagnosis.situation import Cut, Presence, Situation


def joined(*parts: str) -> str:
    """Join the parts of an advice that are not empty."""
    return "; ".join(filter(None, parts))


def as_consequence(situation: Situation) -> str:
    """Return the advice for a finding that a fault has caused: it names the first remedy."""
    assert situation.is_broken, "there is a cause"
    if situation.strays:
        first = f"give up the cluster of {named((each.id for each in situation.strays), ', ')}"
    elif situation.cuts:
        first = _mending(situation.cuts)
    elif silent := situation.that_are(Presence.SILENT):
        first = f"look for {named(silent, ', ')}"
    else:
        first = f"start {named(situation.that_are(Presence.DOWN), ', ')} again"
    return f"this follows from the above: first {first}"


def when_settled(situation: Situation, advice: str) -> str:
    """Postpone an advice whose command needs all nodes, or a stable ring."""
    if situation.is_settled:
        return advice
    return f"not yet, but when all nodes are ready and reach each other: {advice}"


def with_restarts(situation: Situation, advice: str) -> str:
    """Make an advice safe for which nodes have to be restarted."""
    if not situation.is_settled:
        return when_settled(situation, advice)
    if situation.copies == 1 and not all(x.has_disk for x in situation.nodes if x.is_owner):
        return f"{advice}; keys have one copy, which a restart loses: first run hypercache export"
    return f"{advice}; restart one node at a time, by hypercache drain"


def keep_running(situation: Situation) -> str:
    """Warn against stopping the nodes that may hold the last copies; empty if there are none."""
    last = situation.last_copies
    if not last:
        return ""
    return f"do not restart {named(last, ', ')}, which may hold the last copies of writes"


def for_cuts(situation: Situation) -> str:
    """Return the advice about nodes that cannot reach each other."""
    return joined(
        f"{_mending(situation.cuts)}: check firewalls, --advertise, and the logs of both sides",
        keep_running(situation),
    )


def _mending(cuts: Sequence[Cut]) -> str:
    sides = (f"between {one} and {named(others, ', ')}" for one, others in sides_of(cuts).items())
    return f"mend the network {named(sides, ', ')}"


def sides_of(cuts: Sequence[Cut]) -> dict[str, list[str]]:
    """Group cuts by their nodes, whatever their direction; the node with most of them is first."""
    pairs = {frozenset((each.source, each.target)) for each in cuts}
    sides = {}
    while pairs:
        counts = Counter(node_id for pair in pairs for node_id in pair)
        one = max(sorted(counts), key=counts.__getitem__)
        own = {pair for pair in pairs if one in pair}
        sides[one] = sorted(node_id for pair in own for node_id in pair - {one})
        pairs -= own
    return sides


def for_absent(situation: Situation, silent: Sequence[str], down: Sequence[str]) -> str:
    """Return the advice about nodes that do not answer.

    Args:
        situation: the state of the cluster.
        silent: names or addresses of those that may still run.
        down: those whose processes have exited.
    """
    steps = []
    if silent:
        steps.append(
            f"look for {named(silent, ', ')}: if the process runs, it is frozen or cut off, so let "
            f"it go on and mend its network; if it has exited, start it {_as_before(situation)}, "
            "on another machine only if its own is lost"
        )
    if down:
        then = "then " if silent else ""
        steps.append(f"{then}start {named(down, ', ')} again, {_as_before(situation)}")
    return joined(*steps, keep_running(situation))


def _as_before(situation: Situation) -> str:
    """Return the options with which a member comes back. Without a seed it may found a cluster."""
    options = "with the same --node-id"
    if not situation.nodes:
        options += " and other options"
    elif situation.has_disks:
        options += " and --data-dir"
    if situation.with_ring:
        options += f", and --seed {situation.with_ring[0].address}"
    return options


def for_strays(situation: Situation) -> str:
    """Return the advice about nodes that have formed a second cluster."""
    ids = named((each.id for each in situation.strays), ", ")
    home = situation.with_ring[0].address
    holders = {x.status["ring"]["digest"]: x for x in situation.strays if x.status["records"]}
    exports = [f"hypercache export --target {x.address} {x.id}.hc" for x in holders.values()]
    imports = [
        f"hypercache import --target {home} {x.id}.hc --skip-existing" for x in holders.values()
    ]
    disks = " an empty --data-dir," if any(each.has_disk for each in situation.strays) else ""
    return joined(
        f"clusters never merge, so give up that of {ids}",
        named(f"save its keys by {each}" for each in exports),
        f"stop {ids}, and then start {'it' if len(situation.strays) == 1 else 'them'} with --seed "
        f"{home},{disks} and no --bootstrap-expect",
        named(f"when all nodes are ready, run {each}" for each in imports),
    )


def for_founding(situation: Situation) -> str:
    """Return the advice for nodes that run and reach each other, but of which none has a ring."""
    mount = ""
    if situation.has_disks:
        mount = "if the cluster had data, mount the volumes of --data-dir, and restart all nodes"
    return joined(
        mount,
        "if the cluster has more nodes, start these or mend their network",
        f"if it has not, start all nodes again with --bootstrap-expect {len(situation.nodes)} "
        "(docs/operating/outage.md)",
    )
