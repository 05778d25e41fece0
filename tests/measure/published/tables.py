"""Turns the stored output of benchmarks into tables, each a pair of a header and rows."""

from collections import defaultdict
from statistics import median

from cluster.bench.findings import Curve, tables_of
from cluster.bench.labels import label_of
from tests.measure.markdown import number_in, tables_in, text_of

FAULTS = {
    "kill": "one node is killed",
    "pause": "one node is paused",
    "loss": "frames between nodes are lost",
    "busy": "one node is starved of CPU",
}
STEADY_PERIODS = 6


def grid(corner, cells):
    """Build a table from triples of a row title, a column title and a value."""
    rows, columns = defaultdict(dict), {}
    for row, column, value in cells:
        assert column not in rows[row], f"two values for {row}, {column}"
        rows[row][column] = value
        columns[column] = ""
    return [corner, *columns], [[row, *(columns | own).values()] for row, own in rows.items()]


def printed(*outputs):
    """Return the tables that scripts printed, merging those with the same header."""
    merged = defaultdict(list)
    for lines in outputs:
        for head, rows in tables_in(lines):
            merged[tuple(head)] += rows
    return merged.items()


def with_unit(text, figure):
    unit = figure.get("unit", "")
    return text if unit in ("", "times") else f"{text} {unit}"


def result_of(figure):
    if figure["value"] is None:
        return "omitted"
    value = figure["value"]
    text = with_unit(f"{value:.2g}" if abs(value) < 0.1 else text_of(value), figure)
    return f"**{text}**" if figure["met"] is False else text


def target_of(figure):
    if figure["bound"] is None:
        return ""
    sign = "≥" if figure["is_least"] else "≤"
    return with_unit(f"{sign} {figure['bound']:,g}", figure) if figure["bound"] else "0"


def figure_table(found, title="measurement"):
    rows = [(label_of(each["name"]), result_of(each), target_of(each)) for each in found]
    return (title, "result", "target"), rows


def figures(*outputs):
    yield figure_table(each for output in outputs for each in output["figures"])


def failures(*outputs):
    for title, output in zip(FAULTS.values(), outputs, strict=True):
        yield figure_table(output["figures"], title)


def targets(output):
    yield figure_table(
        each | {"name": each["figure"], "is_least": each["at_least"]} for each in output["targets"]
    )


def figures_by_prefix(output):
    """Give a column to each load or ring change, with which the figures' names start."""
    cells, bounds, others = [], {}, []
    for each in output["figures"]:
        column, _, row = label_of(each["name"]).partition(": ")
        if row:
            cells.append((row, column, result_of(each)))
            bounds[row] = bounds.get(row) or target_of(each)
        else:
            others.append(each)
    yield grid("", cells + [(row, "target", bound) for row, bound in bounds.items()])
    if others:
        yield figure_table(others)


def curves(output):
    for head, *rows in tables_of([Curve(**each) for each in output["curves"]]):
        yield head, rows
    if missed := [each for each in output["figures"] if each["met"] is False]:
        yield figure_table(missed, "missed targets")


def stores(output):
    columns = {
        "sequential `set`, ms": ("set, 1 in flight", "p50_ms"),
        "sequential `get`, ms": ("get, 1 in flight", "p50_ms"),
        "`set`s per second": ("set, 32 in flight", "operations_per_s"),
        "`get`s per second": ("get, 32 in flight", "operations_per_s"),
        "batched keys per second": ("set_many 1,000", "operations_per_s"),
        "server CPU per `set`, µs": ("set, 32 in flight", "node_cpu_us"),
        "client CPU per `set`, µs": ("set, 32 in flight", "client_cpu_us"),
    }
    cells = [
        (each["contender"], title, each[field])
        for title, (cell, field) in columns.items()
        for each in output["figures"]
        if each["cell"] == cell
    ]
    yield grid("", cells)


def ordered(*outputs):
    """Compare each load with the first of its table. An output's first line names the cluster."""
    cells = [
        (
            f"{head[0]}: {row[0].removesuffix(', ordered')}",
            lines[0],
            row[head.index("relative time")],
        )
        for lines in outputs
        for head, (_baseline, *rows) in tables_in(lines)
        for row in rows
    ]
    yield grid("relative time per command", cells)


def steady_memory(lines):
    [(head, (empty, *minutes))] = tables_in(lines)
    length = max(1, len(minutes) // STEADY_PERIODS)
    periods = {"empty": [empty]}
    for start in range(0, len(minutes), length):
        rows = minutes[start : start + length]
        periods[f"{rows[0][0]} to {rows[-1][0]}"] = rows
    cells = [
        (title.removeprefix("resident "), period, max(number_in(row[at]) for row in rows))
        for at, title in enumerate(head)
        if title.startswith("resident ")
        for period, rows in periods.items()
    ]
    yield grid("peak resident MiB, by minute", cells)


def eviction(output):
    traces = {
        "zipf": "Zipf",
        "scan": "Zipf, with scans of 10,000 other keys",
        "shifting": "Zipf, with popular keys that change four times",
        "loop": "a loop over 20 % more keys than fit",
    }
    policies = {"lfu": "HyperCache", "lru": "LRU", "random": "random", "best": "best fixed keys"}
    cells = [
        (traces[trace], policies[policy], rate)
        for trace, rates in output["hits_percent"].items()
        for policy, rate in rates.items()
    ]
    yield grid("hit rate, %", cells)


def cache_cells(row):
    def typical(name):
        return median(each["own"][name] for each in row["saturated"])

    def paced(name):
        return f"{row['paced']['own'][name]:.2f} ({row['paced']['redis'][name]:.2f})"

    ratios = [
        each["own"]["calls_per_s"] / each["redis"]["calls_per_s"] for each in row["saturated"]
    ]
    return {
        "configuration": row["label"],
        "maximum staleness": row["staleness"],
        "hits": f"{typical('hit_rate') * 100:.0f} %",
        "calls per second": f"{round(typical('calls_per_s'), -2):,.0f}",
        "ratio to Redis": f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
        "CPU per call, worker + servers, µs": (
            f"{typical('worker_cpu_us'):,.0f} + {typical('server_cpu_us'):,.0f}"
        ),
        "median read (Redis), ms": paced("read_p50_ms"),
        "p99 read (Redis), ms": paced("read_p99_ms"),
    }


def poll_cells(row):
    return {
        "configuration": row["label"],
        "other keys written per second": f"{round(row['writes_per_s'], -2):,}",
        "hits": f"{row['hit_rate'] * 100:.0f} %",
        "polls per second": f"{row['polls_per_s']:.0f}",
        "median read, ms": f"{row['read_p50_ms']:.2f}",
        "p99 read, ms": f"{row['read_p99_ms']:.1f}",
        "workers' CPU, cores": f"{row['worker_cpu_us'] * row['calls_per_s'] / 1e6:.2f}",
        "nodes' CPU, cores": f"{row['server_cpu_us'] * row['calls_per_s'] / 1e6:.2f}",
    }


def near_caches(output):
    rows = [cache_cells(row) for row in output["rows"]]
    yield [*rows[0]], [row.values() for row in rows]


def near_polls(output):
    rows = [poll_cells(row) for row in output["rows"]]
    yield [*rows[0]], [row.values() for row in rows]
