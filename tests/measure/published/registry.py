"""The benchmarks of docs/benchmarks.md. Each command prints one JSON object or Markdown tables."""

from tests.measure.published import tables

BENCH = "python -m cluster.bench"
MEASURE = "python -m tests.measure"
SIDE_BY_SIDE = "python tests/bench/side_by_side"
SOAK = "python -m pytest -q -s -m soak"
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

    def __init__(self, minutes, *commands, render=tables.printed, programs=(), has_targets=False):
        self.minutes = minutes
        self.commands = commands
        self.render = render
        self.programs = programs
        self.exit_codes = (0, 1, 4) if has_targets else (0,)


def built_in(minutes, *options, render=tables.figures, programs=()):
    commands = [f"{BENCH} {each} --json" for each in options]
    return Benchmark(minutes, *commands, render=render, programs=programs, has_targets=True)


BENCHMARKS = {
    "web": Benchmark(2, f"{SIDE_BY_SIDE}/web.py --slices 8", programs=REDIS),
    "near-caches": Benchmark(
        6,
        f"{SIDE_BY_SIDE}/web_near.py caches --slices 5",
        render=tables.near_caches,
        programs=REDIS,
    ),
    "near-polls": Benchmark(
        2, f"{SIDE_BY_SIDE}/web_near.py polls --slices 4", render=tables.near_polls
    ),
    "poll-cpu": Benchmark(1, f"{MEASURE}.near_polls"),
    "staleness": Benchmark(2, "python -m pytest -q -s -m nightly tests/process/web -k staleness"),
    "stores": Benchmark(
        2,
        f"{SIDE_BY_SIDE}/run.py --cell set-1 --cell get-1 --cell set-32 --cell get-32 "
        "--cell set-many --json",
        render=tables.stores,
        programs=(*REDIS, "etcd"),
    ),
    "local-node": Benchmark(1, f"{MEASURE}.cliffs local"),
    "cache-port": Benchmark(1, f"{MEASURE}.cache_port", programs=REDIS),
    "ordered": Benchmark(
        2,
        f"{MEASURE}.ordered.beside_cache write crowd backlog --slices 6",
        f"{MEASURE}.ordered.beside_cache write crowd --nodes 12 --slices 6",
        f"{MEASURE}.ordered.beside_cache write --disk --slices 6",
        render=tables.ordered,
    ),
    "ordered-keys": Benchmark(
        2, f"{MEASURE}.ordered.beside_redis keys --sizes 1000 100000 --slices 6", programs=REDIS
    ),
    "ordered-million": Benchmark(
        8,
        f"{MEASURE}.ordered.beside_redis keys --sizes 1000000 --slices 20 --seconds 0.5",
        programs=REDIS,
    ),
    "collections": Benchmark(1, f"{MEASURE}.ordered.beside_redis collections", programs=REDIS),
    "applications": Benchmark(60, "python tests/redis/applications/run.py", programs=REDIS),
    "capacity": Benchmark(
        6, f"{MEASURE}.capacity.table --picture docs/images/capacity.svg", programs=REDIS
    ),
    "larger-data": Benchmark(2, f"{MEASURE}.cliffs bounds", programs=REDIS, has_targets=True),
    "million-keys": Benchmark(3, f"{MEASURE}.cliffs million", has_targets=True),
    "bare-stack": built_in(
        1,
        "--seconds 2 --workload set --in-flight 1 --in-flight 32 --batch 1000",
        render=tables.targets,
    ),
    "key-figures": built_in(3, "kpi"),
    "atomic": built_in(1, "--atomic --seconds 2"),
    "cached-functions": Benchmark(1, f"{MEASURE}.cached_functions"),
    "near-hits": Benchmark(1, f"{MEASURE}.near_hits", has_targets=True),
    "options": built_in(1, "--tls --seconds 2", "--compression --seconds 2"),
    "failures": built_in(
        4, *(f"--resilience {part}" for part in tables.FAULTS), render=tables.failures
    ),
    "repair": Benchmark(1, f"{MEASURE}.repair"),
    "hot-key": Benchmark(
        1, f"{MEASURE}.hot_key --python --writers 1 --readers 0", f"{MEASURE}.hot_key"
    ),
    "overload": built_in(13, "--overload", render=tables.figures_by_prefix),
    "overload-haproxy": Benchmark(
        2,
        f"{MEASURE}.load.behind_haproxy redis queue restart slow --json",
        render=tables.figures_by_prefix,
        has_targets=True,
    ),
    "ring-changes": built_in(3, "--elastic", render=tables.figures_by_prefix),
    "joining": Benchmark(1, f"{MEASURE}.joining --keys 300000"),
    "record-memory": built_in(1, "--memory", render=tables.targets),
    "idle-clients": built_in(1, "--overload idle"),
    "resident-memory": Benchmark(
        3, f"{MEASURE}.memory.resident stalled_clients journal hints growing_values"
    ),
    "steady-memory": Benchmark(
        31, f"{MEASURE}.memory.steady --minutes 30", render=tables.steady_memory
    ),
    "eviction": Benchmark(2, f"{MEASURE}.eviction", render=tables.eviction),
    "week": Benchmark(5, f"{SOAK} tests/cluster/storage/test_week.py"),
    "weekend": Benchmark(5, f"{SOAK} tests/cluster/ring/test_weekend.py -k none"),
    "disk": built_in(2, "--disk"),
    "growth": built_in(
        6,
        "--growth --seconds 3 --redis-server redis-server --picture docs/images/growth.svg",
        render=tables.curves,
        programs=REDIS,
    ),
    "simulated-growth": built_in(4, "--growth simulated --nodes 3,24,100", render=tables.curves),
    "largest-cluster": built_in(20, "--growth simulated --nodes 256", render=tables.curves),
}
