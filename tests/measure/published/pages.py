"""Generates the figures in the manual and the README from the stored results."""

import re

from tests.measure.markdown import number_in, table, tables_in
from tests.measure.published.registry import BENCHMARKS, OCCASIONAL, RELEASE
from tests.measure.published.running import ROOT, outputs, stored
from tests.measure.published.tables import cache_cells, key_figures, peak_rates


def caption(result):
    versions = {"Python": result["python"], **result["programs"]}
    software = ", ".join(f"{name} {version}" for name, version in versions.items())
    cpu = result["cpu"].replace("(R)", "").replace(" Processor", "")
    busy = ", **shared with other work**" if result["is_busy"] else ""
    return (
        f"*{result['version']} (`{result['commit']}`); "
        f"{result['cpu_count']} cores, {cpu}{busy}; {software}.*"
    )


def code_block(commands):
    return "\n".join(["```sh", *commands, "```"])


def inline_code(commands):
    return "Measured with " + " and ".join(f"`{each}`" for each in commands) + ":"


def section(name, quoted=code_block):
    result = stored(name)
    commands = dict.fromkeys(each["command"] for each in result["runs"])
    tables = [table(*each) for each in BENCHMARKS[name].render(*outputs(name))]
    assert tables, f"the output of {name} contains no table"
    return "\n\n".join([quoted(commands), *tables, caption(result)])


def with_section(page, name, text):
    title = name.replace("-", " ").capitalize()
    first, last = f"<!-- {title}: written by the benchmark -->", f"<!-- {title}: end -->"
    assert first in page, f"the page lacks the line {first}"
    before, rest = page.split(first)
    _, after = rest.split(last)
    return f"{before}{first}\n\n{text}\n\n{last}{after}"


def with_sections(page, names):
    for name in names:
        page = with_section(page, name, section(name))
    return page


def missed_key_figures():
    [(head, rows)] = key_figures(*outputs("key-figures"), only_missed=True)
    if not rows:
        return "Every key figure met its target in every run."
    return f"These key figures missed their target in at least one run:\n\n{table(head, rows)}"


def benchmarks(page):
    page = with_sections(page, RELEASE.keys() - {"key-figures"})
    return with_section(page, "missed-key-figures", missed_key_figures())


def roadmap(page):
    # A test runs every code block of this page.
    return with_section(page, "key-figures", section("key-figures", inline_code))


def measurements(page):
    # These results can be older than their scripts, so quote the commands that repeat them today.
    for name, benchmark in OCCASIONAL.items():
        text = section(name, lambda _, commands=benchmark.commands: code_block(commands))
        page = with_section(page, name, text)
    return page


def roughly(number):
    """Format a number with two significant digits."""
    if isinstance(number, float) and number < 9.95:
        return f"{number:#.2g}"  # keeps the zero of 1.0
    return f"{float(f'{number:.2g}'):,g}"


def rates_by_load():
    """Return the peak rates of each load, first with few and then with many workers."""
    loads = {}
    for (load, _), rates in peak_rates(*outputs("capacity")).items():
        loads.setdefault(load, []).append(rates)
    return loads


def queues(page):
    rows = [
        (load, *(roughly(each["three nodes"] / 2) for each in rates))
        for load, rates in rates_by_load().items()
    ]
    head = "workload", "one or two workers", "many workers"
    return with_section(page, "planned-rates", table(head, rows))


def headlines():
    """Return the README's figures, keyed by the words that follow them."""
    [(_, rows)] = tables_in(*outputs("web"))
    ours = {row[0]: number_in(row[1]) for row in rows}
    ratios = {row[0]: number_in(row[1]) / number_in(row[-1]) for row in rows}
    [caches] = outputs("near-caches")
    near = {
        row["label"]: number_in(cache_cells(row)["throughput relative to Redis"])
        for row in caches["rows"]
    }
    jobs = {
        load: many["three nodes"] / many["Redis"] for load, (_, many) in rates_by_load().items()
    }
    return {
        "times the throughput of Redis": ratios["calls per second, saturated"],
        "calls per second when": ours["calls per second, saturated"],
        "times Redis' throughput": near["shared, one host"],
        "on two.": near["shared, two hosts"],
        "times as long": round(ratios["read, median latency in ms"]),
        "times as much server CPU": round(ratios["server CPU per call, in µs"]),
        "times as many Celery tasks": jobs["Celery tasks"],
        "times as many Sidekiq jobs": jobs["Sidekiq jobs"],
    }


def readme(page):
    for words, number in headlines().items():
        page, count = re.subn(rf"\d[\d,.]*(?= {re.escape(words)})", roughly(number), page)
        assert count == 1, f"expected exactly one figure before {words!r}; see headlines()"
    return page


UPDATES = {
    ROOT / "docs/benchmarks.md": benchmarks,
    ROOT / "docs/roadmap.md": roadmap,
    ROOT / "docs/internals/measurements.md": measurements,
    ROOT / "docs/queues.md": queues,
    ROOT / "README.md": readme,
}


def updated_pages():
    return {path: update(path.read_text("utf-8")) for path, update in UPDATES.items()}
