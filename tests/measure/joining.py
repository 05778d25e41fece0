"""Measure how long ring changes take under client load, and how much they slow the clients down."""

import argparse

import trio

from cluster.bench.load.steady import failures, p95_ms
from cluster.bench.nodes.ring_changes import begin_change, until_stable
from cluster.bench.nodes.stage import open_stage
from tests.measure.markdown import print_head, print_row

CALM_S = 3


async def measure(keys, rate, rebalance_rate, changes):
    async with open_stage(("--rebalance-rate", rebalance_rate), None, rate=rate) as stage:
        await stage.fill(keys)
        for node in changes:
            is_member = any(each.id == node for each in stage.cluster.nodes)
            kind = "leave" if is_member else "join"
            if not is_member:
                await stage.cluster.add(node)
            cells = await measure_change(stage, kind, node)
            print_row(f"`{rebalance_rate}`", f"{rate:g}", f"{node} {kind}s", *cells)


async def measure_change(stage, kind, node):
    load = stage.load
    async with load.running():
        await trio.sleep(CALM_S)
        began = trio.current_time()
        change = await begin_change(stage, kind, node)
        await until_stable(stage, change["epoch"])
        ended = trio.current_time()
    before, during = load.between(began - CALM_S, began), load.between(began, ended)
    return ended - began, f"{p95_ms(during):.1f} ({p95_ms(before):.1f})", len(failures(during))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rates", type=float, nargs="+", default=[20], help="requests per second")
    parser.add_argument("--rebalance-rates", nargs="+", default=["0B", "max"])
    parser.add_argument(
        "--changes", nargs="+", default=["r4"], help="nodes that join, or leave (r1 to r3), in turn"
    )
    options = parser.parse_args()
    print_head(
        "`--rebalance-rate`",
        "requests per second",
        "change",
        "duration, s",
        "p95 (before), ms",
        "failed",
    )
    for rate in options.rates:
        for rebalance_rate in options.rebalance_rates:
            trio.run(measure, options.keys, rate, rebalance_rate, options.changes)
