"""The kinds of faults that a plan can have, and how each one is drawn.

A kind is switched on or off for a whole run. If it is on, it occurs a few times. Each function here
draws one occurrence: steps without a number, whose times are relative to a moment of the run. The
checkers must be able to account for every fault drawn here: no wall clock is ever wrong by more
than they allow, and no more nodes end for good than the replicas of a key survive (`draw` ensures
this).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import attrs

from chaos._selftest.swarm.loads.bursts import BURST, UNEVEN
from chaos._selftest.swarm.loads.deletes import DELETES
from chaos._selftest.swarm.loads.expiry import EXPIRY
from chaos._selftest.swarm.loads.fills import FILLS
from chaos._selftest.swarm.loads.ordered import FULL_MEMORY, ONLY_ORDERED, ORDERED
from chaos._selftest.swarm.loads.saturation import SATURATION
from chaos._selftest.swarm.loads.shared_cache import SHARED_CACHE
from chaos._selftest.swarm.outage import EMPTY, LATE, NEVER, OLD
from chaos._selftest.swarm.plan import ENDS_A_NODE, PlanStep
from chaos._selftest.swarm.trials.finite_queue import FINITE_QUEUE
from chaos._selftest.swarm.trials.founders import FOUNDERS
from chaos._selftest.swarm.trials.fresh_clients import FRESH_CLIENTS
from chaos._selftest.swarm.trials.full_cache import FULL_CACHE
from chaos._selftest.swarm.trials.lock_line import LOCK_LINE
from chaos._selftest.swarm.trials.long_absence import ABSENCE
from chaos._selftest.swarm.trials.spare_memory import SPARE
from chaos.runner.drawn_faults import CLIENTS, DRAWS, MESSAGES, NODES, Scene
from cluster.gateway.request_gate import ESSENTIAL_ACTORS

SKEW_MS_MAX: Final = 250
"""Largest error of a wall clock, in milliseconds.

The checkers allow for clocks that differ by twice the largest error. With larger ones they could
check hardly any expiry.
"""

VOTES: Final = ("RegisterPrepare", "RegisterPromise", "RegisterAccept", "RegisterAccepted")
ORDERED_MESSAGES: Final = ("OrderedPart", "OrderedPart", "RegisterAccepted", "ReplicaWrite")
ORDERED_WAYS: Final = ("drop", "drop", "delay", "duplicate", "reorder")
DEAD_S: Final = 4.0
"""After so long without an answer a node mostly counts as dead."""
ACTORS: Final = ("replicator", "peers", "ring_keeper", "front_door")
RESTARTABLE: Final = (
    ("ring_keeper", "peers"),
    ("peers/link-1", "peers/link-2"),
    ("journal",),
    ("rebalancer", "anti_entropy", "hint_queue"),
    ("ordered", "control", "front_door", "history", "resp", "absence_tender"),
)
"""The actors that survive a crash, grouped by supervisor."""
STAGGER: Final = 0.8
"""The part of one node's fault after which that of the next node begins."""
CANCELLED_CHANGE_SHARE: Final = 0.2
DISTURBED_CHANGE_SHARE: Final = 0.7
SECOND_OUTAGE_SHARE: Final = 0.25
PARTIAL_OUTAGE_SHARE: Final = 0.5
OUTAGE_WITH_BAD_DISKS_SHARE: Final = 0.4
OUTAGE_IN_CHANGE_SHARE: Final = 0.4
OUTAGE_WITH_BROKEN_LINK_SHARE: Final = 0.2
EMPTIED_DISK_SHARE: Final = 0.4
LOSS_WITHOUT_CUT_SHARE: Final = 0.3
MEMBERS_MIN: Final = 3


def _single_step(kind: str, scene: Scene) -> list[PlanStep]:
    return [PlanStep(**attrs.asdict(DRAWS[kind](scene), recurse=False))]


def _lost_votes(scene: Scene) -> list[PlanStep]:
    """Lose most messages of one type about registers, so that proposals stop half way."""
    ends = scene.rng.choice(((NODES, NODES), (scene.node(), NODES), (NODES, scene.node())))
    options = {"rate": scene.rate(0.3, 1.0), "message": scene.rng.choice(VOTES)}
    return [PlanStep(method="drop", subjects=ends, options=options, for_s=scene.span())]


def _lost_writes(scene: Scene) -> list[PlanStep]:
    """Let a third of the nodes miss many writes, from coordinators and on the direct path.

    In a large cluster, a fault of one node or link leaves hardly any key of a batch behind.
    """
    behind = tuple(sorted(scene.rng.sample(scene.names, len(scene.names) // 3)))
    rate = scene.rate(0.3, 0.8)
    for_s = scene.span(3.0, 8.0)
    return [
        PlanStep(
            method="drop",
            subjects=(senders, behind),
            options={"rate": rate, "message": message},
            at_s=-for_s / 2,
            for_s=for_s,
        )
        for senders, message in ((NODES, "ReplicaWrite"), (CLIENTS, "DirectWrite"))
    ]


def _duplicate(scene: Scene) -> list[PlanStep]:
    """Duplicate all frames except requests of clients; see `_duplicate_requests`."""
    senders, receivers = scene.ends()
    if senders == CLIENTS:
        senders, receivers = receivers, senders
    ends = (senders, receivers)
    options: dict[str, Any] = {"rate": scene.rate(0.05, 0.6)}
    if scene.has_redis and receivers != CLIENTS:
        options["message"] = scene.rng.choice((*MESSAGES, *VOTES))
    return [PlanStep(method="duplicate", subjects=ends, options=options, for_s=scene.span())]


def _duplicate_requests(scene: Scene) -> list[PlanStep]:
    """Duplicate client requests, of which the node's gateway may refuse one copy.

    The client then believes that nothing was executed. No real connection delivers a frame twice.
    """
    options = {"rate": scene.rate(0.05, 0.6)}
    ends = (CLIENTS, NODES)
    return [PlanStep(method="duplicate", subjects=ends, options=options, for_s=scene.span())]


def _reorder(scene: Scene) -> list[PlanStep]:
    options = {"rate": scene.rate(0.05, 0.6), "window_ms": scene.whole(2, 400)}
    return [PlanStep(method="reorder", subjects=scene.ends(), options=options, for_s=scene.span())]


def _corrupt(scene: Scene) -> list[PlanStep]:
    options = {"rate": scene.rate(0.005, 0.1)}
    return [PlanStep(method="corrupt", subjects=scene.ends(), options=options, for_s=scene.span())]


def _slow_link(scene: Scene) -> list[PlanStep]:
    options = {"bytes_per_second": scene.whole(2_000, 50_000)}
    return [
        PlanStep(method="slow_link", subjects=scene.ends(), options=options, for_s=scene.span())
    ]


def _swizzle(scene: Scene) -> list[PlanStep]:
    """Clog half of the nodes one by one, and release them in another order."""
    count = max(2, len(scene.names) // 2)
    clogged = scene.rng.sample(scene.names, count)
    release_places = scene.rng.sample(range(count), count)
    pace_s = scene.span(0.1, 0.8)
    return [
        PlanStep(
            method="clog",
            subjects=(node, NODES),
            options={"both": True},
            at_s=place * pace_s,
            for_s=round((count - place + release_places[place]) * pace_s, 2),
        )
        for place, node in enumerate(clogged)
    ]


def _bridge(scene: Scene) -> list[PlanStep]:
    node = scene.node()
    left, right = scene.sides()
    rest = [tuple(name for name in side if name != node) for side in (left, right)]
    if not all(rest):
        return _single_step("partition", scene)
    return [PlanStep(method="bridge", subjects=(node, *rest), for_s=scene.span(0.5, 6.0))]


def _freeze(scene: Scene) -> list[PlanStep]:
    """Freeze one actor; an essential one mostly for so long that its node refuses requests."""
    node, actor = scene.node(), scene.rng.choice((*ACTORS, "failure_detector"))
    for_s = scene.span(1.5, 8.0) if actor in ESSENTIAL_ACTORS else scene.span(0.2, 3.0)
    return [PlanStep(method="freeze_actor", subjects=(node, actor), for_s=for_s)]


def _squeeze(scene: Scene) -> list[PlanStep]:
    subjects = (scene.node(), scene.rng.choice(ACTORS))
    return [PlanStep(method="fill_mailbox", subjects=subjects, for_s=scene.span(0.2, 3.0))]


def _crash_actor(scene: Scene) -> list[PlanStep]:
    """Crash a few actors within a second, each on one or several nodes.

    A kind occurs at most three times, so one crash per supervisor stays within the restart limit.
    """
    rng = scene.rng
    absent = {"journal": not scene.victim, "resp": not scene.has_redis}
    return [
        PlanStep(method="crash_actor", subjects=(node, actor), at_s=scene.span(0.0, 1.0))
        for actor in map(rng.choice, rng.sample(RESTARTABLE, rng.randint(2, 4)))
        if not absent.get(actor)
        for node in rng.sample(scene.names, rng.choice((1, 1, 2, len(scene.names))))
    ]


def _redis(scene: Scene) -> list[PlanStep]:
    """Freeze the actor of the Redis port, or fill its mailbox. `draw` adds the clients."""
    method = scene.rng.choice(("freeze_actor", "fill_mailbox"))
    subjects = (scene.node(), "resp")
    return [PlanStep(method=method, subjects=subjects, for_s=scene.span(0.2, 3.0))]


def _ordered(scene: Scene) -> list[PlanStep]:
    """Stall the leader of an ordered database, or disturb its messages. `draw` adds the clients.

    A stalled leader may be replaced without noticing. Any node may lead, so up to three are
    stalled, one after the other.
    """
    rng = scene.rng
    way = scene.rng.choice(("pause", "isolate", "actor", *ORDERED_WAYS))
    if way in ORDERED_WAYS:
        delays = {"low_ms": 10, "high_ms": scene.whole(200, 4000)}
        options = delays if way == "delay" else {"rate": scene.rate(0.2, 0.9)}
        if way == "reorder":
            options["window_ms"] = scene.whole(50, 2000)
        message = {"message": rng.choice(ORDERED_MESSAGES)}
        ends = rng.choice(((NODES, NODES), (scene.node(), NODES)))
        return [PlanStep(method=way, subjects=ends, options=options | message, for_s=scene.span())]
    method = rng.choice(("freeze_actor", "fill_mailbox")) if way == "actor" else way
    span_s = scene.span(0.5, 8.0)
    # A port that stalls for so long misses roll calls, and the time for the receipt of a pop.
    actor = (rng.choice(("ordered", "resp")),) if way == "actor" else ()
    nodes = rng.sample(scene.names, rng.randint(1, 3))
    return [
        PlanStep(
            method=method, subjects=(node, *actor), at_s=number * span_s * STAGGER, for_s=span_s
        )
        for number, node in enumerate(nodes)
    ]


def _skew(scene: Scene) -> list[PlanStep]:
    options = {"ms": scene.rng.randint(-SKEW_MS_MAX, SKEW_MS_MAX)}
    span_s = scene.span(2.0, 10.0)
    return [PlanStep(method="skew", subjects=(scene.node(),), options=options, for_s=span_s)]


def _memory_loss(scene: Scene) -> list[PlanStep]:
    """End a node and restart it, often just after another one was cut off."""
    method = scene.rng.choice(("crash", "crash", "stop_node"))
    node, other = scene.rng.sample(scene.names, 2)
    away_s = scene.span(1.0, 5.0)
    loss = PlanStep(
        method=method,
        subjects=(node,),
        at_s=away_s + scene.rate(-0.3, 1.5),  # seconds around the return of the other node
        for_s=scene.span(0.1, 1.0),
        undo="restart",
    )
    if scene.rng.random() < LOSS_WITHOUT_CUT_SHARE:
        return [loss]
    return [PlanStep(method="isolate", subjects=(other,), for_s=away_s), loss]


def _ring(scene: Scene) -> list[PlanStep]:
    """Let nodes join, leave and replace each other, often while one of them is broken.

    Steps that are impossible when their time has come are left out, such as removing a node that is
    reachable. All steps begin a little before the moment at which other faults gather.
    """
    rng = scene.rng
    newcomer = f"n{len(scene.names) + rng.choice((1, 1, 2))}"
    member, other = rng.sample(scene.names, 2)
    changes = rng.choice(
        (
            [("join", newcomer)],
            [("join", newcomer), ("leave", newcomer)],
            [("join", newcomer), ("leave", member), ("leave", newcomer)],
            [("replace", member, newcomer), ("replace", newcomer, member)],
            [("weight", member), ("weight", other)],
            [("remove", member), ("join", newcomer), ("join", member)],
        )
    )
    steps = [PlanStep(method="add_node", subjects=(newcomer,), at_s=-1.6)]
    at_s = -1.0
    pace_s = scene.span(0.3, 4.0)
    if ("remove", member) in changes:  # only an unreachable node can be removed
        away_s = DEAD_S + scene.span(0.5, 4.0)
        steps.append(
            PlanStep(method="isolate", subjects=(member,), at_s=at_s - DEAD_S, for_s=away_s)
        )
    for number, subjects in enumerate(changes):
        options: dict[str, Any] = {"at": other}  # the node that drives the change may break, too
        if subjects[0] == "weight":
            options["weight"] = rng.choice((0.5, 2.0))
        when_s = at_s + number * pace_s
        steps.append(PlanStep(method="change", subjects=subjects, options=options, at_s=when_s))
    if rng.random() < CANCELLED_CHANGE_SHARE:
        steps.append(
            PlanStep(method="cancel_change", subjects=(), at_s=at_s + scene.span(0.0, 1.0))
        )
    if rng.random() < DISTURBED_CHANGE_SHARE:
        steps.append(_ending(scene, rng.choice((newcomer, member, other, "n1")), at_s))
    return steps


def _ending(scene: Scene, victim: str, at_s: float) -> PlanStep:
    """Break a node soon after a moment, and repair it a little later."""
    method = scene.rng.choice(("isolate", "pause", "crash", "stop_node"))
    return PlanStep(
        method=method,
        subjects=(victim,),
        at_s=at_s + scene.span(0.0, 1.0),
        for_s=scene.span(0.1, 5.0),
        undo="restart" if method in ENDS_A_NODE else "",
    )


def _outage(scene: Scene) -> list[PlanStep]:
    """Cut all nodes, or a majority, from power; `draw` gives them disks. See `outage`.

    Often disks are bad at that time, and often a ring change begins just before.
    """
    rng = scene.rng
    names = scene.names
    options: dict[str, Any] = {"down_s": scene.span(0.0, 3.0), "apart_s": scene.span(0.0, 2.0)}
    steps: list[PlanStep] = []
    nodes: tuple[str, ...] = ()  # empty for all nodes
    if rng.random() < SECOND_OUTAGE_SHARE:
        options["again_s"] = scene.span(0.0, 7.0)
    clocks = _clocks_after_outage(scene)
    options |= clocks
    if fate := rng.choice(("", "", "", LATE, LATE, NEVER, EMPTY, OLD)):
        options |= {"victim": scene.victim, "fate": fate}
    elif not clocks and rng.random() < PARTIAL_OUTAGE_SHARE:
        nodes = tuple(sorted(rng.sample(names, rng.randint(2, len(names) - 1))))
    if fate == OLD:
        steps.append(PlanStep(method="copy_disk", subjects=(scene.victim,), at_s=-scene.span()))
    if rng.random() < OUTAGE_WITH_BAD_DISKS_SHARE:
        steps += _bad_disks(scene)
    if rng.random() < OUTAGE_IN_CHANGE_SHARE:
        steps += _change_just_before(scene)
    if fate == LATE and rng.random() < EMPTIED_DISK_SHARE:
        options["emptied"] = rng.choice([name for name in names if name != scene.victim])
    if rng.random() < OUTAGE_WITH_BROKEN_LINK_SHARE:
        options["broken"] = sorted(rng.sample(names, 2))
    return [*steps, PlanStep(method="outage", subjects=nodes, options=options)]


def _clocks_after_outage(scene: Scene) -> dict[str, Any]:
    """Return the options of an outage that move clocks; mostly there are none."""
    clocks = scene.rng.choice(("", "", "", "", "moved", "moved", "ahead"))
    if clocks == "moved":
        return {"clocks_ms": scene.rng.choice((-60_000, -60_000, -3_000, 60_000))}
    return {"ahead": scene.node()} if clocks == "ahead" else {}


def _change_just_before(scene: Scene) -> list[PlanStep]:
    """Begin a ring change so shortly before a moment that it may be in any phase then."""
    newcomer = f"n{len(scene.names) + 1}"
    subjects = scene.rng.choice((("join", newcomer), ("replace", scene.node(), newcomer)))
    steps = [PlanStep(method="add_node", subjects=(newcomer,), at_s=-2.5)]
    if len(scene.names) > MEMBERS_MIN and scene.rng.getrandbits(1):
        subjects = ("leave", scene.node())
        steps = []
    return [*steps, PlanStep(method="change", subjects=subjects, at_s=-scene.span(0.0, 1.5))]


def _bad_disks(scene: Scene) -> list[PlanStep]:
    """Let some disks be slow, hang or be full, or the victim's be lost; `draw` adds disks."""
    method = scene.rng.choice(("slow_disk", "hang_disk", "full_disk", "full_disk", "lose_disk"))
    nodes = scene.rng.sample(scene.names, scene.rng.choice((1, 1, 2, len(scene.names))))
    at_s = -scene.span(0.0, 5.0)
    for_s = scene.span(0.5, 9.0)
    if method == "lose_disk":
        nodes = [scene.victim]
    return [
        PlanStep(
            method=method,
            subjects=(node,),
            options={"ms": scene.whole(20, 800)} if method == "slow_disk" else {},
            at_s=at_s,
            for_s=for_s,
        )
        for node in nodes
    ]


def _clone(scene: Scene) -> list[PlanStep]:
    """Start copies of the disks on other hosts, in plans that have disks."""
    has_disks = bool(scene.victim)
    return [PlanStep(method="clone", subjects=(), for_s=scene.span(1.0, 4.0))] if has_disks else []


KINDS: Final[Mapping[str, Callable[[Scene], list[PlanStep]]]] = {
    "drop": partial(_single_step, "drop"),
    "delay": partial(_single_step, "delay"),
    "duplicate": _duplicate,
    "reorder": _reorder,
    "corrupt": _corrupt,
    "slow_link": _slow_link,
    "cut": partial(_single_step, "cut"),
    "blackhole": partial(_single_step, "blackhole"),
    "clog": partial(_single_step, "clog"),
    "swizzle": _swizzle,
    "partition": partial(_single_step, "partition"),
    "bridge": _bridge,
    "isolate": partial(_single_step, "isolate"),
    "pause": partial(_single_step, "pause"),
    "lag": partial(_single_step, "lag"),
    "freeze": _freeze,
    "squeeze": _squeeze,
    "crash_actor": _crash_actor,
    "skew": _skew,
    "crash": partial(_single_step, "crash"),
    "memory_loss": _memory_loss,
    "lost_votes": _lost_votes,
    "ring": _ring,
    "duplicate_requests": _duplicate_requests,
    "outage": _outage,
    "bad_disks": _bad_disks,
    "clone": _clone,
    "redis": _redis,
    "lost_writes": _lost_writes,
    BURST: lambda _: [],
    UNEVEN: lambda _: [],
    SATURATION: lambda _: [],
    ORDERED: _ordered,
    FULL_MEMORY: lambda _: [],
    EXPIRY: lambda _: [],
    ONLY_ORDERED: lambda _: [],
    DELETES: lambda _: [],
    SPARE: lambda _: [],
    FULL_CACHE: lambda _: [],
    LOCK_LINE: lambda _: [],
    ABSENCE: lambda _: [],
    FRESH_CLIENTS: lambda _: [],
    FOUNDERS: lambda _: [],
    SHARED_CACHE: lambda _: [],
    FILLS: lambda _: [],
    FINITE_QUEUE: lambda _: [],
}
"""Functions that draw a fault, by kind, in the order in which they are called.

The kinds without steps here are loads and trials, which are added elsewhere.
"""

OFF: Final = frozenset({"duplicate_requests", ONLY_ORDERED})
"""Kinds that are drawn only on demand.

The product is known to fail with `duplicate_requests`: the second copy of a request may be refused
as if it were the only one. With `only_ordered`, no plan has other clients than those of ordered
databases.
"""

DEFAULT_KINDS: Final = tuple(name for name in KINDS if name not in OFF)


def text_of(kinds: tuple[str, ...]) -> str:
    """Return the text that `chosen_kinds` turns into these kinds; empty for the default."""
    more = [f"+{kind}" for kind in kinds if kind not in DEFAULT_KINDS]
    less = [f"-{kind}" for kind in DEFAULT_KINDS if kind not in kinds]
    return ",".join(kinds if len(kinds) < len(less) else [*more, *less])


def chosen_kinds(text: str) -> tuple[str, ...]:
    """Read the kinds that a plan may have from `+memory_loss,-pause`, or `drop,cut` for only these.

    Raises:
        ValueError: there is no such kind, or none is left; the message is one line.
    """
    words = [word.strip() for word in text.split(",") if word.strip()]
    signed = all(word[0] in "+-" for word in words)
    chosen = set(DEFAULT_KINDS if signed else ())
    for word in words:
        name = word.lstrip("+-")
        if name not in KINDS:
            raise ValueError(f"unknown fault kind {name!r}; choose from {', '.join(KINDS)}")
        if word.startswith("-"):
            chosen.discard(name)
        else:
            chosen.add(name)
    if not chosen:
        raise ValueError(f"{text!r} disables all fault kinds")
    return tuple(name for name in KINDS if name in chosen)
