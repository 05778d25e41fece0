"""Generates the figures in the manual and the README from the stored results."""

import re

from cluster.bench.growth.page import marks_of
from tests.measure.markdown import number_in, table, tables_in
from tests.measure.published.registry import BENCHMARKS
from tests.measure.published.running import ROOT, outputs, stored
from tests.measure.published.tables import cache_cells


def caption(result):
    versions = {"Python": result["python"], **result["programs"]}
    software = ", ".join(f"{name} {version}" for name, version in versions.items())
    cpu = result["cpu"].replace("(R)", "").replace(" Processor", "")
    busy = ", **shared with other work**" if result["is_busy"] else ""
    return (
        f"*{result['version']} (`{result['commit']}`); "
        f"{result['cpu_count']} cores, {cpu}{busy}; {software}.*"
    )


def section(name):
    result = stored(name)
    commands = "\n".join(each["command"] for each in result["runs"])
    tables = [table(*each) for each in BENCHMARKS[name].render(*outputs(name))]
    assert tables, f"the output of {name} contains no table"
    return "\n\n".join([f"```sh\n{commands}\n```", *tables, caption(result)])


def with_section(page, name, text):
    first, last = marks_of(name.replace("-", " ").capitalize())
    assert first in page, f"the page lacks the line {first}"
    before, rest = page.split(first)
    _, after = rest.split(last)
    return f"{before}{first}\n\n{text}\n\n{last}{after}"


def benchmarks(page):
    for name in BENCHMARKS:
        page = with_section(page, name, section(name))
    return page


def roughly(number):
    """Format a number with two significant digits."""
    return f"{float(f'{number:.2g}'):,g}"


def rows_of(name):
    [(_, rows)] = tables_in(*outputs(name))
    return rows


def planned_rates():
    """Return half of each load's peak rate, with few and with many workers."""
    rates = {}
    for load, _, servers, peak, *_ in rows_of("capacity"):
        if servers == "three nodes":
            rates.setdefault(load, []).append(number_in(peak) / 2)
    return rates


def queues(page):
    rows = [(load, *map(roughly, rates)) for load, rates in planned_rates().items()]
    head = "workload", "one or two workers", "many workers"
    return with_section(page, "planned-rates", table(head, rows))


def headlines():
    """Return the README's figures, keyed by the words that follow them."""
    ours = {row[0]: number_in(row[1]) for row in rows_of("web")}
    redis = {row[0]: number_in(row[-1]) for row in rows_of("web")}
    read, cpu = "read, median latency in ms", "server CPU per call, in µs"
    [stores], [caches] = outputs("stores"), outputs("near-caches")
    rates = {(row["contender"], row["cell"]): row["operations_per_s"] for row in stores["figures"]}
    near = {row["label"]: number_in(cache_cells(row)["ratio to Redis"]) for row in caches["rows"]}
    return {
        "ms, or": ours[read],
        "ms over a network": ours["read over a network, median latency in ms"],
        "individual calls": ours["calls per second, saturated"],
        "writes per second": rates["HyperCache, asyncio", "set, 32 in flight"],
        "times Redis' throughput": round(near["shared, one host"], 1),
        "on two.": round(near["shared, two hosts"], 1),
        "times as long": round(ours[read] / redis[read]),
        "times as much server CPU": round(ours[cpu] / redis[cpu]),
        "Celery tasks": planned_rates()["Celery tasks"][-1],
        "Sidekiq jobs": planned_rates()["Sidekiq jobs"][-1],
    }


def readme(page):
    for words, number in headlines().items():
        page, count = re.subn(rf"\d[\d,.]*(?= {re.escape(words)})", roughly(number), page)
        assert count == 1, f"expected exactly one figure before {words!r}; see headlines()"
    return page


UPDATES = {
    ROOT / "docs/benchmarks.md": benchmarks,
    ROOT / "docs/queues.md": queues,
    ROOT / "README.md": readme,
}


def updated_pages():
    return {path: update(path.read_text("utf-8")) for path, update in UPDATES.items()}
