"""Evaluates the supplied alerts with `promtool`, on the metrics of a simulated run."""

import json
import re
import subprocess
import tempfile
from collections import defaultdict

from chaos._selftest.finite_queue.monitoring import SCRAPE_S
from tests.prometheus.files import ALERTS, RULES, metrics_in

READ = {each.partition("{")[0] for rule in RULES for each in metrics_in(rule["expr"])}
SAMPLE = re.compile(r"^(\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)


def input_series(scrapes):
    """Return the series that the rules read. One that is missing from a scrape is stale."""
    series = defaultdict(lambda: ["stale"] * len(scrapes))
    for number, scrape in enumerate(scrapes):
        for node, text in scrape.items():
            for name, labels, value in SAMPLE.findall(f"up {int(bool(text))}\n{text or ''}"):
                if name in READ:
                    series[f'{name}{{job="hypercache",instance="{node}",{labels}}}'][number] = value
    return [{"series": name, "values": " ".join(values)} for name, values in series.items()]


def firing(scrapes):
    """Return the names of the alerts that fire at each scrape."""
    query = 'ALERTS{alertstate="firing"}'
    checks = [{"expr": query, "eval_time": f"{at * SCRAPE_S}s"} for at in range(len(scrapes))]
    step = f"{SCRAPE_S}s"
    test = {"interval": step, "input_series": input_series(scrapes), "promql_expr_test": checks}
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump({"rule_files": [str(ALERTS)], "evaluation_interval": step, "tests": [test]}, file)
        file.flush()
        command = ["promtool", "test", "rules", file.name]
        ran = subprocess.run(command, capture_output=True, text=True, check=False)
    # The checks expect no alerts, so `promtool` lists those that fire.
    output, names = ran.stdout + ran.stderr, [set() for _ in scrapes]
    for time, got in re.findall(r"time: (\w+),\s+exp: nil\s+got: (.*)", output):
        units = {"h": 3600, "m": 60, "s": 1}
        at_s = sum(int(count) * units[unit] for count, unit in re.findall(r"(\d+)(\w)", time))
        names[at_s // SCRAPE_S] = set(re.findall(r'alertname="HyperCache(\w+)"', got))
    assert bool(ran.returncode) == any(names), output
    return names


def mistakes(monitor, names):
    """Describe what `doctor` and the alerts, as `firing` returns them, have got wrong."""
    false = set().union(*names[: monitor.healthy_scrapes])
    silent = {outage for number, outage in monitor.outages.items() if not names[number]}
    return [
        *filter(None, [monitor.mistake]),
        *(f"{name} fires in a healthy run" for name in sorted(false)),
        *(f"{outage}, but no alert fires" for outage in sorted(silent)),
    ]
