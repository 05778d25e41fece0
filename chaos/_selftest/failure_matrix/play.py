"""Plays one cell of the table, and judges it.

1. The load begins, and the node falls ill.
2. A client deletes so much that the markers press: they exceed `--tombstone-bytes-max`. Two
   minutes later the second event happens. An early event happens before that deletion.
3. If it leaves a fault at another node, both last for a while. Then the illness ends, and the other
   node is the sick one. Where the cell has a `limit`, an operator mends that node at once.
4. Some keys are deleted, and the run goes on until all healthy nodes have purged their markers.
5. The illness ends. An operator mends what is left, and the cluster has to be whole.
"""

import tempfile
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

import attrs

from chaos._selftest.availability import sick_node
from chaos._selftest.failure_matrix.case import RECOVERY_S, UPSET_S, Case
from chaos._selftest.failure_matrix.cells import DISK_BYTES, OPTIONS, TableCell
from chaos._selftest.failure_matrix.identities import write_identities
from chaos._selftest.failure_matrix.load import ThinLoad, running_load
from chaos._selftest.finite_queue.trial import node_with_role
from chaos.checkers.phrases import counted, moment
from chaos.clients.ordered import at_rest
from chaos.history.result import Run
from chaos.history.violation import LEVEL_MEMORY, WHOLE_AGAIN, Violation
from chaos.runner.program import program
from chaos.runner.scenario import Scenario, run_simulated
from chaos.simulated.watch import holds_any, memory_of
from chaos.simulated.world import SimulatedWorld
from chaos.world import World
from chaos.world.settling import NOT_LOOKED_AT
from cluster.errors import ClusterError

PRESSED_S: Final = 120.0
"""Seconds of illness before the second event. The markers press during most of them."""
BOTH_S: Final = 60.0
"""Seconds for which two nodes are not healthy."""
PURGED_S: Final = 720.0
"""Seconds within which healthy nodes purge a marker. That of a register takes up to six minutes if
all is well, and each new ring lets that time begin again."""
WHOLE_S: Final = 720.0
"""Seconds within which the cluster has to be whole. A node that has failed again and again may have
to stay well for ten minutes first."""
LOOK_S: Final = 5.0
"""Seconds between two looks at the cluster, and between two samples of its gauges."""

Operator = Callable[[Case], Awaitable[None]]
"""Mends and removes the faults of `Case.repairs`, which the cluster cannot mend by itself."""


async def mend_named_nodes(case: Case) -> None:
    """Mend each node that is left broken, and report it if the diagnosis does not name it."""
    world = case.world
    while case.repairs:
        node, repair = case.repairs.popitem()
        asked = next(each for each in world.up() if each != node)
        findings = (await world.ask(asked, "overview"))["findings"]
        wrong = [each for each in findings if each["word"] == "WRONG"]
        if not any(node in each["headline"] + each["advice"] for each in wrong):
            said = "; ".join(each["headline"] for each in findings)
            text = f"the diagnosis at {asked} does not name {node}: {said}"
            world.found([Violation(WHOLE_AGAIN, text, at_s=world.now_s(), nodes=(node,))])
        await repair()


def run_cell(
    cell: TableCell,
    play: Callable[[Case], Awaitable[None]] | None = None,
    *,
    trace_dir: Path | None = None,
    trace: bool = False,
) -> Run:
    """Start the cluster of a cell, and play the cell; equal arguments give equal runs.

    Args:
        cell: the cell.
        play: what to do with the healthy cluster instead.
        trace_dir: where a failed run leaves traces, log and history; None: nowhere.
        trace: keep more of the traces, and leave them whether or not the run failed.
    """

    async def scenario(world: World) -> None:
        assert isinstance(world, SimulatedWorld), "only the simulation has the time for a cell"
        world.sample_s = LOOK_S
        for node in world.cluster.disks:
            world.limit_disk(node, DISK_BYTES)
        async with world.ordered_client(UPSET_S) as client:  # the first command assigns the roles
            await client.connect()
            await at_rest.run_alone(client, "DBSIZE")
        case = Case(world, cell.illness, await node_with_role(world, cell.role))
        await (play_cell(case, cell) if play is None else play(case))

    with tempfile.TemporaryDirectory(prefix="chaos-table-") as folder:
        secrets = (
            {"auth_file": write_identities(Path(folder))} if cell.illness.needs_secrets else {}
        )
        played = Scenario(cell.name, scenario, nodes=cell.nodes, options=cell.options | secrets)
        run = run_simulated(played, seed=cell.seed, trace_dir=trace_dir, trace=trace, flows=trace)
    return attrs.evolve(run, command=f"{program()} table {cell.name} --seed {cell.seed}")


async def play_cell(case: Case, cell: TableCell, operator: Operator = mend_named_nodes) -> None:
    """Take the steps of the module in a healthy cluster, and report what they violate."""
    world = case.world
    async with running_load(case) as load:
        await case.fall_ill()
        await world.sleep(UPSET_S)
        await load.outdate()
        if cell.event.is_early:
            await _play_event(case, cell, load, operator)
            await world.sleep(RECOVERY_S)
            await load.delete_much("early")
        else:
            await load.delete_much("early")
            await world.sleep(PRESSED_S - UPSET_S)
            await _play_event(case, cell, load, operator)
        await _demand_purges(case, load)
        await case.cure()
        await operator(case)
        is_whole = await _demand_whole(case, load)
        if is_whole:
            await _demand_pages(case, load)
    _demand_spare_memory(case)
    await _demand_calls(case, load)
    load.check_locks()
    if is_whole:
        await world.settle(idle_s=0.0)


async def _play_event(case: Case, cell: TableCell, load: ThinLoad, operator: Operator) -> None:
    """Let the second event happen, and mend what the cluster cannot serve beside."""
    world = case.world
    number = world.event("phase", cell.event.text, lasting=True)
    await cell.event.happen(case, load)
    world.event_over(number)
    if cell.waits_for_slow_pulls:
        case.upsets.append((world.now_s(), world.now_s() + RECOVERY_S))
    if cell.waits_for_cure:
        world.event("phase", f"{NOT_LOOKED_AT}service until the failed node gives its last writes")
        await world.sleep(UPSET_S)
        await case.cure()
        case.upset(since_s=world.now_s() - UPSET_S)
    if case.repairs:
        await world.sleep(BOTH_S)
        await case.cure()
    if not cell.limit:
        return
    world.event("phase", f"{NOT_LOOKED_AT}service after the second event: {cell.limit}")
    await world.sleep(UPSET_S)
    await operator(case)


async def _demand_purges(case: Case, load: ThinLoad) -> None:
    """Delete some keys, and report healthy nodes that do not purge their markers in time."""
    world = case.world
    if len(case.unhealthy()) > 1:
        await world.sleep(RECOVERY_S)
    await world.sleep(UPSET_S)
    keys = await load.leave_markers("followed")
    since_s = world.now_s()
    holders = await _wait_for_purge(case, keys)
    # Few markers are no reason to make a member void. The thin load would need long for more.
    # Beside a crash loop, ordinary markers may be purged, so that only those of registers pile up.
    for add_markers in (load.delete_much, load.delete_many_registers):
        if holders and _are_within_budget(case, holders):
            await add_markers("last")
            holders = await _wait_for_purge(case, keys)
    if holders:
        text = (
            f"{', '.join(holders)} did not purge keys in {PURGED_S:g} s, which were deleted at "
            f"{moment(since_s)}. Tombstones take "
            f"{memory_of(world.cluster, holders[0]).marker_bytes:.0f} bytes at {holders[0]}."
        )
        world.found([Violation(LEVEL_MEMORY, text, at_s=world.now_s(), nodes=tuple(holders))])


async def _wait_for_purge(case: Case, keys: Sequence[str]) -> list[str]:
    """Return the healthy nodes that still hold a marker of these keys after `PURGED_S`.

    If the markers exceed their budget by then, that time counts from when they rose above it.
    """
    world = case.world
    began_s = within_budget_s = world.now_s()
    while holders := [node for node in case.healthy() if holds_any(world.cluster[node], keys)]:
        since_s = within_budget_s
        if _are_within_budget(case, holders):
            since_s, within_budget_s = began_s, world.now_s()
        if world.now_s() >= since_s + PURGED_S:
            break
        await world.sleep(LOOK_S)
    return holders


def _are_within_budget(case: Case, nodes: Sequence[str]) -> bool:
    used = (memory_of(case.world.cluster, node).marker_bytes for node in nodes)
    return all(each <= OPTIONS["tombstone_max_bytes"] for each in used)


def _demand_spare_memory(case: Case) -> None:
    """Report the first eviction or refusal at a node other than the sick one.

    The limit has room for all values and markers of a run, even if none is purged.
    """
    for each in case.world.memory_samples:
        if each.node != case.sick and (each.evicted or each.refused):
            text = (
                f"by {moment(each.at_s)}, {each.node} had evicted "
                f"{counted(each.evicted, 'record')} and refused {counted(each.refused, 'write')}, "
                f"though its records took only {each.held_bytes:.0f} bytes."
            )
            case.world.found([Violation(LEVEL_MEMORY, text, at_s=each.at_s, nodes=(each.node,))])
            return


async def _demand_pages(case: Case, load: ThinLoad) -> None:
    if missing := await load.missing_pages():
        text = (
            f"the cluster has lost {counted(missing, 'value')}, though the healthy nodes had room."
        )
        case.world.found([Violation(LEVEL_MEMORY, text, at_s=case.world.now_s())])


async def _demand_whole(case: Case, load: ThinLoad) -> bool:
    """Wait until all nodes are ready, agree on the ring, and answer at `ALL`."""
    world = case.world
    until_s = world.now_s() + WHOLE_S
    while why := "; ".join(await world.why_unwell()) or await load.why_unreadable("ALL"):
        if world.now_s() >= until_s:
            text = f"the cluster has not recovered {WHOLE_S:g} s after the last fault: {why}"
            world.found([Violation(WHOLE_AGAIN, text, at_s=world.now_s())])
            return False
        await world.sleep(LOOK_S)
    return True


async def _demand_calls(case: Case, load: ThinLoad) -> None:
    """Judge the failed calls, by the owners that their keys have at the end.

    Owners matter only while two nodes have faults, and such runs change no members.
    """
    world = case.world
    keys = {each.key: None for each in load.failures if each.key}
    owners = {key: await _owners_of(case, key) for key in keys}
    world.found(sick_node.check_calls(load.failures, case.handicaps, case.upsets, owners))


async def _owners_of(case: Case, key: str) -> list[str]:
    """Return the owners of a key; all nodes if the ring does not tell them all."""
    world = case.world
    try:
        ring = await world.ask(world.someone(), "ring", key=key)
    except ClusterError:
        return list(world.nodes)  # the cluster is not whole, which has been reported
    owners: list[str] = ring["owners"]
    return owners if set(owners) <= set(world.nodes) else list(world.nodes)
