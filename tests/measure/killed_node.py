"""Kills one of three nodes under a steady load, and measures how soon the others do without it."""

import argparse
from typing import NamedTuple

import trio

from cluster.bench.nodes.client_impact import check_calm
from cluster.bench.nodes.stage import open_stage
from tests.measure.markdown import print_head, print_row

CALM_S = 3
WATCH_S = 20
SLOW_S = 0.5


class Outage(NamedTuple):
    """Times are from the kill. Requests avoid the node once none of them fails or is slow."""

    avoided_s: float
    dead_s: float | None
    stale_reads: int


async def measure(rate):
    async with open_stage((), None, rate=rate) as stage, stage.load.running():
        await trio.sleep(CALM_S)
        killed_s = trio.current_time()
        await stage.victim.kill()
        dead_s = await stage.wait_states(["dead"], WATCH_S)
        await trio.sleep(CALM_S)
        end_s = trio.current_time()
    check_calm(stage, killed_s - CALM_S, killed_s)
    after = stage.load.between(killed_s, end_s)
    trouble = [each.began_s - killed_s for each in after if each.failure or each.took_s > SLOW_S]
    return Outage(max(trouble, default=0.0), dead_s, len(stage.load.stale))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=float, default=200, help="calls per second")
    outage = trio.run(measure, parser.parse_args().rate)
    print_head("avoided after, s", "declared dead after, s", "stale reads")
    print_row(*(f"over {WATCH_S}" if each is None else each for each in outage))
