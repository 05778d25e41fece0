"""The rows of the failure matrix: long-lasting failures of one node."""

from functools import partial
from typing import Final

import trio

from chaos._selftest.failure_matrix.case import Case, Illness, Loss
from chaos._selftest.failure_matrix.identities import spoil_secret
from chaos.world.base import Stop

HOUR_MS: Final = 3_600_000
STALL_MS: Final = 400
"""Just below the time that a node has to answer a probe."""
SLOW_DISK_MS: Final = 2000
LOW_LIMIT_BYTES: Final = 64 << 10
"""Less than the values of the load take."""
AWAY_S: Final = 100.0
"""Long enough to exceed the tombstone budget, but over before the second event."""

RHYTHMS_S: Final = ((5, 8), (5, 40), (20, 65), (40, 100), (150, 70))
"""How long a node in a crash loop is up and down. The others act on an absence after 10 and 60 s,
and need 80 s of comparisons for a purge."""


# ---------------------------------------------------------------------- courses


async def _die(case: Case) -> None:
    await case.crash(case.sick)


async def _die_with_disk(case: Case) -> None:
    await case.crash(case.sick)
    case.world.replace_disk(case.sick)


async def _freeze(case: Case) -> None:
    await case.start(case.sick)
    case.world.pause(case.sick)


async def _stall(case: Case) -> None:
    await case.start(case.sick)
    stalling = case.world.lag(case.sick, STALL_MS)
    try:
        await trio.sleep_forever()
    finally:
        stalling.stop()


async def _freeze_replicator(case: Case) -> None:
    await case.start(case.sick)
    with case.world.freeze_actor(case.sick, "replicator"):
        await trio.sleep_forever()


async def _crash_again_and_again(up_s: float, down_s: float, case: Case) -> None:
    while True:
        await case.crash(case.sick)
        await trio.sleep(down_s)
        await case.start(case.sick)
        await trio.sleep(up_s)


async def _never_start(_case: Case) -> None:
    """Leave a node down if it is: a start that cannot read the disk never gets to open a port."""
    await trio.lowlevel.checkpoint()


async def _return_late(case: Case) -> None:
    await case.crash(case.sick)
    await trio.sleep(AWAY_S)
    await case.start(case.sick)


# ---------------------------------------------------------------------- faults


def _lose_frames(rate: float, case: Case) -> Stop:
    return case.world.drop(case.sick, "*", rate, both=True).stop


def _cut_off(case: Case) -> Stop:
    others = [node for node in case.world.nodes if node != case.sick]
    return case.world.partition(case.sick, others).stop


def _fill_disk(case: Case) -> Stop:
    return case.world.full_disk(case.sick).stop


def _spoil_secret(case: Case) -> Stop:
    return spoil_secret(case.world, case.sick)


_ALL: Final = (
    Illness("dead", "the node is down", course=_die, loses=Loss.MEMORY),
    Illness(
        "dead_without_disk",
        "the node is down and has lost its disk",
        course=_die_with_disk,
        loses=Loss.WRITES,
        needs_disks=True,
    ),
    Illness("frozen", "the process is frozen, but its connections stay open", course=_freeze),
    *(
        Illness(
            f"crash_loop_{up_s}_{down_s}",
            f"the node is alternately up for {up_s} s and down for {down_s} s",
            course=partial(_crash_again_and_again, up_s, down_s),
            loses=Loss.WRITES,
        )
        for up_s, down_s in RHYTHMS_S
    ),
    Illness(
        "broken_link",
        "the link to one peer fails in both directions",
        lambda case: case.world.partition(case.sick, case.peer).stop,
        has_two_ends=True,
    ),
    Illness(
        "one_way_link",
        "one peer receives no frames from the node",
        lambda case: case.world.cut(case.sick, case.peer).stop,
        has_two_ends=True,
    ),
    Illness("no_peers", "the node is cut off from all nodes, but not from clients", _cut_off),
    Illness(
        "no_clients",
        "the node is cut off from all clients, but not from nodes",
        lambda case: case.world.partition(case.sick, "c*").stop,
    ),
    Illness(
        "loss_10", "10 % of the frames to and from the node are lost", partial(_lose_frames, 0.1)
    ),
    Illness(
        "loss_50",
        "50 % of the frames to and from the node are lost",
        partial(_lose_frames, 0.5),
        slows_pulls=True,
    ),
    Illness(
        "slow",
        "the node has a tenth of a core",
        lambda case: case.world.limit_cpu(case.sick, 0.1).stop,
    ),
    Illness("stalling", f"the node runs only once every {STALL_MS} ms", course=_stall),
    Illness("full_disk", "the node's disk is full", _fill_disk, needs_disks=True),
    Illness(
        "returns_with_full_disk",
        f"the node is down for {AWAY_S:g} s, and returns with a full disk",
        _fill_disk,
        _return_late,
        needs_disks=True,
    ),
    Illness(
        "slow_disk",
        f"each disk access takes {SLOW_DISK_MS} ms",
        lambda case: case.world.slow_disk(case.sick, SLOW_DISK_MS).stop,
        needs_disks=True,
    ),
    Illness(
        "hanging_disk",
        "each disk access hangs",
        lambda case: case.world.hang_disk(case.sick).stop,
        _never_start,
        needs_disks=True,
    ),
    Illness(
        "low_memory",
        "the node's --memory-max is too low for its data",
        lambda case: case.world.misconfigure(case.sick, memory_max_bytes=LOW_LIMIT_BYTES).stop,
        loses=Loss.MEMORY,
        needs_restart=True,
    ),
    Illness(
        "clock_ahead",
        "the node's clock is an hour ahead",
        lambda case: case.world.jump(case.sick, HOUR_MS).stop,
    ),
    Illness(
        "clock_behind",
        "the node's clock is an hour behind",
        lambda case: case.world.jump(case.sick, -HOUR_MS).stop,
    ),
    Illness(
        "secret_changed",
        "the running node reloads the wrong secret",
        _spoil_secret,
        needs_secrets=True,
    ),
    Illness(
        "secret_at_start",
        "the node starts with the wrong secret",
        _spoil_secret,
        loses=Loss.MEMORY,
        needs_restart=True,
        needs_secrets=True,
    ),
    Illness(
        "stuck_replicator",
        "the replicator is stuck, but the node still answers probes",
        course=_freeze_replicator,
        blocks_pulls=True,
    ),
)

ILLNESSES: Final = {each.name: each for each in _ALL}
