"""The benchmarks of the manual. Each command prints one JSON object or Markdown tables."""

from tests.measure.markdown import tables_in
from tests.measure.published import tables

BENCH = "python -m cluster.bench"
MEASURE = "python -m tests.measure"
SIDE_BY_SIDE = "python tests/bench/side_by_side"
KPI_OPTIONS = "--seconds 1.5 --outage 10"
REDIS = ("redis-server",)


class Benchmark:
    """Commands whose results share a section of the page.

    Args:
        minutes: roughly how long all commands take on two idle cores.
        commands: run in the top folder of the repository.
        render: turns their outputs, one argument each, into pairs of a header and rows.
        programs: other servers, whose versions are recorded.
        has_targets: whether the exit codes for missed targets and omitted figures are results.
    """

    def __init__(self, minutes, *commands, render=tables_in, programs=(), has_targets=False):
        self.minutes = minutes
        self.commands = commands
        self.render = render
        self.programs = programs
        self.exit_codes = (0, 1, 4) if has_targets else (0,)


RELEASE = {
    "key-figures": Benchmark(
        9.5,
        f"{BENCH} kpi {KPI_OPTIONS} --json",
        *[f"{MEASURE}.timed_kpis {KPI_OPTIONS}"] * 4,
        render=tables.key_figures,
        has_targets=True,
    ),
    "web": Benchmark(1.5, f"{SIDE_BY_SIDE}/web.py --slices 6", programs=REDIS),
    "near-caches": Benchmark(
        2,
        f"{SIDE_BY_SIDE}/web_near.py caches --slices 4 --only one two four writes tracking",
        render=tables.near_caches,
        programs=REDIS,
    ),
    "stores": Benchmark(
        1.5,
        f"{SIDE_BY_SIDE}/run.py --cell set-1 --cell get-1 --cell set-32 --cell get-32 "
        "--cell set-many --seconds 1 --json",
        render=tables.stores,
        programs=(*REDIS, "etcd"),
    ),
    "cache-port": Benchmark(0.7, f"{MEASURE}.cache_port", programs=REDIS),
    "ordered-keys": Benchmark(
        0.7,
        f"{MEASURE}.ordered.beside_redis keys --sizes 10000 --slices 6",
        render=tables.ordered_keys,
        programs=REDIS,
    ),
    "capacity": Benchmark(
        2.7, f"{MEASURE}.capacity.table --seconds 1", render=tables.capacity, programs=REDIS
    ),
    "local-node": Benchmark(0.4, f"{MEASURE}.cliffs local", render=tables.local_node),
}
"""Measured together for each release. They feed the benchmarks page, the roadmap and the README."""

OCCASIONAL = {
    "applications": Benchmark(
        60, "python tests/redis/applications/run.py", render=tables.applications, programs=REDIS
    ),
}
"""The tables of docs/internals/measurements.md."""

BENCHMARKS = RELEASE | OCCASIONAL
