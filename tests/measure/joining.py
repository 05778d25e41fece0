"""Measure how long a join takes under client load, and how much it slows the clients down."""

import argparse

import trio

from cluster.bench.load.steady import failures, p95_ms
from cluster.bench.measurements.elastic import begin_change, until_stable
from cluster.bench.nodes.stage import open_stage
from tests.measure.markdown import print_head, print_row

CALM_S = 3


async def measure(keys, rate, rebalance_rate):
    async with open_stage(("--rebalance-rate", rebalance_rate), None, rate=rate) as stage:
        await stage.fill(keys)
        await stage.cluster.add("r4")
        load = stage.load
        async with load.running():
            await trio.sleep(CALM_S)
            began = trio.current_time()
            change = await begin_change(stage, "join", "r4")
            await until_stable(stage, change["epoch"])
            ended = trio.current_time()
    before, during = load.between(began - CALM_S, began), load.between(began, ended)
    latency = f"{p95_ms(during):.1f} ({p95_ms(before):.1f})"
    print_row(f"`{rebalance_rate}`", f"{rate:g}", ended - began, latency, len(failures(during)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rates", type=float, nargs="+", default=[20], help="requests per second")
    parser.add_argument("--rebalance-rates", nargs="+", default=["0B", "max"])
    options = parser.parse_args()
    print_head("`--rebalance-rate`", "requests per second", "join, s", "p95 (before), ms", "failed")
    for rate in options.rates:
        for rebalance_rate in options.rebalance_rates:
            trio.run(measure, options.keys, rate, rebalance_rate)
