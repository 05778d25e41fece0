"""The columns of the table: what else happens while a node is sick.

An event returns when it is over. If it leaves a fault at another node, it adds to `Case.repairs`.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import attrs
import trio

from chaos._selftest.failure_matrix.case import RECOVERY_S, UPSET_S, Case
from chaos._selftest.failure_matrix.load import TIMEOUT_S, ThinLoad
from chaos.history.violation import NO_WORSE_THAN_DEAD, Violation
from chaos.simulated.watch import void_members
from chaos.world.base import UP
from cluster.errors import ClusterError

DOWN_S: Final = 5.0
"""How long a node is down in a restart, and the time between two starts."""
CHANGE_S: Final = 60.0
"""Seconds that an operator gives a ring change to begin, and again to end."""
TAKE_OVER_S: Final = 3.0
"""Seconds in which the void end of a link has to return, once the other end is switched off."""
WELL_S: Final = (3.0, 20.0, 70.0)
"""How long a node is well before a relapse."""
RELAPSE_S: Final = 100.0
"""How long a relapse lasts after a large deletion: long enough for the node to become void."""


@attrs.frozen
class SecondEvent:
    """A column of the table.

    Attributes:
        name: for the command line.
        text: what happens.
        happen: lets it happen.
        is_fatal: whether another node stays down.
        needs_disks: whether the nodes need disks for it, since they would lose everything.
        needs_spare_node: whether the cluster needs more nodes than replicas for it.
        is_early: whether it happens before the large deletion makes the failed node void.
    """

    name: str
    text: str
    happen: Callable[[Case, ThinLoad], Awaitable[None]]
    is_fatal: bool = False
    needs_disks: bool = False
    needs_spare_node: bool = False
    is_early: bool = False


async def _nothing(_case: Case, _load: ThinLoad) -> None:
    await trio.lowlevel.checkpoint()


async def _delete_much(_case: Case, load: ThinLoad) -> None:
    await load.delete_much("late")


# ---------------------------------------------------------------------- another node


async def _restart_other(case: Case, _load: ThinLoad) -> None:
    """Restart the other node.

    Without disks it needs both other replicas to recover, so the illness is ended, too.
    """
    world = case.world
    handicap = case.handicap(case.other)
    await world.stop_node(case.other)
    await world.sleep(DOWN_S)
    await world.restart(case.other)
    await world.sleep(UPSET_S)
    if not world.has_disks:
        await case.cure()
        case.recover(handicap)
    else:
        handicap.until_s = world.now_s()


def _leave_down(case: Case) -> None:
    """Note that the other node stays down, until an operator starts it on a new machine."""
    world = case.world
    handicap = case.handicap(case.other)

    async def repair() -> None:
        if world.has_disks:
            world.replace_disk(case.other)
        await world.restart(case.other)
        case.recover(handicap)

    case.repairs[case.other] = repair


async def _kill_other(case: Case, _load: ThinLoad) -> None:
    case.upset()
    _leave_down(case)
    await case.world.crash(case.other)


async def _fill_other_disk(case: Case, _load: ThinLoad) -> None:
    case.upset()
    handicap = case.handicap(case.other, serves_keys=True)
    fault = case.world.full_disk(case.other)

    async def repair() -> None:
        fault.stop()
        case.recover(handicap)
        await case.world.confirmed()

    case.repairs[case.other] = repair
    await case.world.confirmed()


# ---------------------------------------------------------------------- all nodes


async def _stop_all(case: Case) -> None:
    """Shut all nodes down cleanly, the sick one first. If it is frozen, it is killed."""
    await case.end_course()
    for node in sorted(case.world.nodes, key=lambda node: node != case.sick):
        if case.world.states[node] == UP:
            await case.world.stop_node(node)
        else:
            await case.crash(node)


async def _start_all(case: Case, since_s: float, pause_s: float) -> None:
    """Start the nodes in any order, but for one that stays down.

    Calls that have failed since the stop at `since_s` are excused.
    """
    nodes = [node for node in case.world.nodes if node not in case.repairs]
    for node in case.rng.sample(nodes, len(nodes)):
        await case.world.sleep(pause_s)
        if node == case.sick:
            case.begin_course()
        else:
            await case.world.restart(node)
    case.upset(since_s)


async def _stop_and_start(case: Case, _load: ThinLoad) -> None:
    since_s = case.world.now_s()
    await _stop_all(case)
    await _start_all(case, since_s, DOWN_S)


async def _stop_and_lose_one(case: Case, _load: ThinLoad) -> None:
    since_s = case.world.now_s()
    await _stop_all(case)
    _leave_down(case)
    await _start_all(case, since_s, DOWN_S)


async def _cut_power(case: Case, _load: ThinLoad) -> None:
    await case.end_course()
    since_s = case.world.now_s()
    await case.world.power_cut()
    await case.world.sleep(DOWN_S)
    await _start_all(case, since_s, 0.0)


# ---------------------------------------------------------------------- an operator


async def _change(case: Case, kind: str, *nodes: str) -> str:
    """Request a ring change and wait for it. Return why it has not ended; empty if it has."""
    world = case.world
    at = case.healthy()[0]
    try:
        await world.change(kind, *nodes, at=at, patience_s=CHANGE_S)
    except ClusterError as error:
        return f"it is refused: {error}"
    until_s = world.now_s() + CHANGE_S
    while (apart := await world.rings_apart(at)) and world.now_s() < until_s:
        await world.sleep(1.0)
    return "; ".join(apart)


async def _join(case: Case, _load: ThinLoad) -> None:
    """Ask for a new node to join. The change may fail, as it would beside a dead node."""
    await _change(case, "join", await case.world.add_node())


async def _leave(case: Case, _load: ThinLoad) -> None:
    """Ask for the other node to leave the ring, which may fail. The node goes on running."""
    await _change(case, "leave", case.other)


async def _replace(case: Case, _load: ThinLoad) -> None:
    """Switch the sick node off for good, as the manual demands, and give its keys to a new one."""
    world = case.world
    new = await world.add_node()
    await case.end_course()
    if case.illness.has_two_ends and case.peer in void_members(world.cluster):
        case.upsets.append((world.now_s(), world.now_s() + TAKE_OVER_S))
    await case.crash(case.sick)
    case.retired.add(case.sick)
    why = await _change(case, "replace", case.sick, new)
    members = [each["id"] for each in (await world.ask(new, "ring"))["nodes"]]
    if why or case.sick in members:
        text = f"{case.sick} cannot be replaced: {why or 'the change was cancelled'}"
        world.found([Violation(NO_WORSE_THAN_DEAD, text, at_s=world.now_s(), nodes=(case.sick,))])


async def _drain_other(case: Case, load: ThinLoad) -> None:
    """Restart another node if `drain` agrees. The remaining ones then have to serve all keys.

    Without disks it needs both other replicas to recover, so the illness is ended, too.
    """
    world = case.world
    since_s = case.world.now_s()
    with suppress(ClusterError):  # beside a dead node it refuses, too
        await world.drain(case.other)
    if world.states[case.other] == UP:
        return
    handicap = case.handicap(case.other)
    # Calls may fail for `UPSET_S`, and the last read may take `TIMEOUT_S` of that time.
    why = await load.why_unreadable(within_s=UPSET_S - TIMEOUT_S)
    has_sick_node_crashed = any(from_s >= since_s for from_s, _ in case.upsets)
    if why and not has_sick_node_crashed:
        text = f"drain has stopped {case.other}, but the other nodes still need it: {why}"
        world.found([Violation(NO_WORSE_THAN_DEAD, text, at_s=since_s, nodes=(case.other,))])
    await world.restart(case.other)
    if not world.has_disks:
        await world.sleep(UPSET_S)
        await case.cure()
    case.recover(handicap)


# ---------------------------------------------------------------------- the illness itself


async def _end(case: Case, _load: ThinLoad) -> None:
    await case.cure()


async def _relapse(case: Case, _load: ThinLoad) -> None:
    await case.cure()
    await case.world.sleep(case.rng.choice(WELL_S))
    await case.fall_ill()


async def _relapse_and_fill_disk(case: Case, load: ThinLoad) -> None:
    """Fill another node's disk while the sick node is healthy again, but still in its backoff."""
    await _relapse(case, load)
    await case.world.sleep(UPSET_S)
    await load.delete_much("late")
    await case.world.sleep(RELAPSE_S)
    await case.cure()
    await case.world.sleep(RECOVERY_S)
    await _fill_other_disk(case, load)


_ALL: Final = (
    SecondEvent("none", "nothing else happens", _nothing),
    SecondEvent("deletion", "a client deletes many keys at once", _delete_much),
    SecondEvent("restart", "another node restarts", _restart_other),
    SecondEvent("death", "another node dies permanently", _kill_other, is_fatal=True),
    SecondEvent("disk_fills", "another node's disk fills up", _fill_other_disk, needs_disks=True),
    SecondEvent(
        "full_stop", "all nodes stop, then start one by one", _stop_and_start, needs_disks=True
    ),
    SecondEvent(
        "full_stop_and_death",
        "all nodes stop, and a healthy one never restarts",
        _stop_and_lose_one,
        is_fatal=True,
        needs_disks=True,
    ),
    SecondEvent("power_cut", "all nodes lose power, then restart", _cut_power, needs_disks=True),
    SecondEvent("join", "an operator adds a node", _join),
    SecondEvent("leave", "an operator decommissions another node", _leave, needs_spare_node=True),
    SecondEvent("replace", "an operator stops and replaces the failed node", _replace),
    SecondEvent("drain", "an operator drains and restarts another node", _drain_other),
    SecondEvent("end", "the failure ends", _end),
    SecondEvent("relapse", "the failure ends, then recurs", _relapse),
    SecondEvent(
        "early_full_stop",
        "a full stop before the failed node is void",
        _stop_and_start,
        needs_disks=True,
        is_early=True,
    ),
    SecondEvent(
        "early_power_cut",
        "a power cut before the failed node is void",
        _cut_power,
        needs_disks=True,
        is_early=True,
    ),
    SecondEvent(
        "relapse_and_disk_fills",
        "after a relapse the node is healthy but still void, and another node's disk fills up",
        _relapse_and_fill_disk,
        needs_disks=True,
    ),
)

SECOND_EVENTS: Final = {each.name: each for each in _ALL}
