"""Generates the figures in the manual and the README from the stored results."""

from cluster.bench.growth.page import marks_of
from tests.measure.markdown import table
from tests.measure.published.registry import BENCHMARKS
from tests.measure.published.running import RESULTS, ROOT, outputs, stored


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
    for path in RESULTS.iterdir():
        page = with_section(page, path.stem, section(path.stem))
    return page


UPDATES = {ROOT / "docs/benchmarks.md": benchmarks}


def updated_pages():
    return {path: update(path.read_text("utf-8")) for path, update in UPDATES.items()}
