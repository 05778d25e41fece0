"""Stores the results of `web_near.py`, and generates their tables in docs/benchmarks.md."""

import json
from pathlib import Path
from statistics import median

RESULTS = Path(__file__).with_name("results")
PAGE = Path(__file__).resolve().parents[3] / "docs" / "benchmarks.md"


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
        "ratio to Redis": f"**{median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f})",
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


CELLS = {"caches": cache_cells, "polls": poll_cells}


def section(part, results):
    rows = [CELLS[part](row) for row in results["rows"]]
    lines = [rows[0], ["---", *["--:"] * (len(rows[0]) - 1)], *(row.values() for row in rows)]
    table = "".join(f"| {' | '.join(line)} |\n" for line in lines)
    setup = "Measured at commit `{commit}` on {cpu_count} cores ({cpu}) with Python {python}"
    if "redis" in results:
        setup += ", Redis {redis} and redis-py {redis_py}"
    return f"```sh\n{results['command']}\n```\n\n{table}\n{setup.format(**results)}.\n"


def updated_page(part):
    """Return the page with the table that follows from the stored results."""
    first, last = f"<!-- Near {part}: written by the benchmark -->", f"<!-- Near {part}: end -->"
    before, rest = PAGE.read_text("utf-8").split(first)
    _, after = rest.split(last)
    results = json.loads((RESULTS / f"{part}.json").read_text())
    return f"{before}{first}\n\n{section(part, results)}\n{last}{after}"


def save(part, results):
    (RESULTS / f"{part}.json").write_text(json.dumps(results, indent=1) + "\n")
    PAGE.write_text(updated_page(part), "utf-8")
