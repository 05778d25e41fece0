"""Turns the stored output of benchmarks into tables, each a pair of a header and rows."""

from collections import defaultdict
from statistics import median

from cluster.bench.findings import Figure
from cluster.bench.labels import label_of
from tests.measure.markdown import number_in, tables_in, text_of


def grid(corner, cells):
    """Build a table from triples of a row title, a column title and a value."""
    rows, columns = defaultdict(dict), {}
    for row, column, value in cells:
        assert column not in rows[row], f"two values for {row}, {column}"
        rows[row][column] = value
        columns[column] = ""
    return [corner, *columns], [[row, *(columns | own).values()] for row, own in rows.items()]


def with_unit(text, figure):
    unit = figure.get("unit", "")
    return text if unit in ("", "times") else f"{text} {unit}"


def result_of(value, figure):
    """Format a value of a figure, in bold if it misses the figure's target."""
    text = with_unit(f"{value:.2g}" if abs(value) < 0.1 else text_of(value), figure)
    is_met = Figure(name="", value=value, bound=figure["bound"], is_least=figure["is_least"]).met
    return f"**{text}**" if is_met is False else text


def target_of(figure):
    if figure["bound"] is None:
        return ""
    sign = "≥" if figure["is_least"] else "≤"
    return with_unit(f"{sign} {figure['bound']:,g}", figure) if figure["bound"] else "0"


def key_figure_row(runs):
    first, values = runs[0], [each["value"] for each in runs]
    spread = " to ".join(result_of(value, first) for value in (min(values), max(values)))
    return (
        label_of(first["name"]),
        target_of(first),
        result_of(median(values), first),
        spread if len(runs) > 1 else "",
        len(runs),
    )


def key_figures(*outputs, only_missed=False):
    """Summarise the runs of each figure. With `only_missed`, omit those that always met targets."""
    by_name = defaultdict(list)
    for output in outputs:
        for each in output["figures"]:
            by_name[each["name"]].append(each)
    rows = [
        key_figure_row(runs)
        for runs in by_name.values()
        if not only_missed or any(each["met"] is False for each in runs)
    ]
    yield ("key figure", "target", "median", "range", "runs"), rows


def stores(output):
    columns = {
        "`set`, ms": ("set, 1 in flight", "p50_ms"),
        "`get`, ms": ("get, 1 in flight", "p50_ms"),
        "`set`s per second": ("set, 32 in flight", "operations_per_s"),
        "`get`s per second": ("get, 32 in flight", "operations_per_s"),
        "batched keys per second": ("set_many 1,000", "operations_per_s"),
        "server CPU per `set`, µs": ("set, 32 in flight", "node_cpu_us"),
    }
    cells = [
        (each["contender"], title, each[field])
        for title, (cell, field) in columns.items()
        for each in output["figures"]
        if each["cell"] == cell
    ]
    yield grid("", cells)


def ordered_keys(lines):
    head, rows = tables_in(lines)[-1]
    yield head, [row for row in rows if not row[0].startswith("round trips")]


def peak_rates(lines):
    """Return the peak rate of each kind of server, by load and number of workers."""
    [(_, rows)] = tables_in(lines)
    rates = defaultdict(dict)
    for load, workers, servers, peak, *_ in rows:
        rates[load, workers][servers] = number_in(peak)
    return rates


def capacity(lines):
    servers = "three nodes", "one node lost", "Redis"
    rows = [
        (*key, *(rates.get(each, "") for each in servers), rates["three nodes"] / rates["Redis"])
        for key, rates in peak_rates(lines).items()
    ]
    yield ("peak rate per second", "workers", *servers, "ratio to Redis"), rows


def local_node(lines):
    [(_, rows)] = tables_in(lines)
    cells = []
    for title, ratio, *_ in rows:
        call, node = title.removesuffix(" / diskcache").split(": ")
        cells.append((node, f"`{call}`", ratio))
    yield grid("latency relative to diskcache", cells)


def cache_cells(row):
    def paced(name):
        return f"{row['paced']['own'][name]:.2f} ({row['paced']['redis'][name]:.2f})"

    slices = row["saturated"]
    ratios = [each["own"]["calls_per_s"] / each["redis"]["calls_per_s"] for each in slices]
    return {
        "configuration": row["label"],
        "hits": f"{median(each['own']['hit_rate'] for each in slices) * 100:.0f} %",
        "throughput relative to Redis": (
            f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        ),
        "median read (Redis), ms": paced("read_p50_ms"),
        "p99 read (Redis), ms": paced("read_p99_ms"),
    }


def near_caches(output):
    rows = [cache_cells(row) for row in output["rows"]]
    yield [*rows[0]], [row.values() for row in rows]


def applications(output):
    """Join the tables that the applications print as they finish."""
    found = tables_in(output)
    return [(found[0][0], [row for _, rows in found for row in rows])]
