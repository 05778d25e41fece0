"""Runs `hypercache bench kpi --json` without its two untimed figures, so that repeats are shorter.

Run it as `python -m tests.measure.timed_kpis`, with the same options.
"""

import json
import sys

import trio

from cluster.bench.findings import Findings
from cluster.bench.main import kpi_job_of, make_kpi_parser
from cluster.bench.measurements.kpi import DIVERGENCE_OPTIONS, measure_divergence, measure_drain
from cluster.bench.measurements.kpi_latency import measure_latencies
from cluster.bench.nodes.stage import open_stage


def begin(step):
    sys.stderr.write(f"{step}\n")


async def measure(plan):
    figures = await measure_latencies(plan.seconds, (), plan.log_dir, begin)
    async with open_stage((), plan.log_dir, rate=plan.rate) as stage:
        figures.append(await measure_drain(plan, stage, begin))
    async with open_stage(DIVERGENCE_OPTIONS, plan.log_dir, rate=plan.rate) as stage:
        await stage.fill(plan.records)
        figures.append(await measure_divergence(stage, begin))
    return Findings("Key figures", {}, figures)


if __name__ == "__main__":
    _, plan = kpi_job_of(make_kpi_parser().parse_args())
    sys.stdout.write(json.dumps(trio.run(measure, plan).as_json()) + "\n")
