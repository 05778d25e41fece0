"""Alerts and dashboard name metrics and labels that nodes have, and every alert has its page."""

import re

import pytest

from cluster.core.disk_budget import JOURNAL_MULTIPLE
from cluster.core.telemetry.load import BUSY_MAX, LOSS_COST, busy_after_loss
from cluster.management.diagnosis.data_checks import DISK_SHARE_MAX
from cluster.management.diagnosis.load_checks import RESIDENT_SHARE_MAX, UNLIMITED_SHARE_MAX
from cluster.management.diagnosis.ordered_checks import STUCK_S
from cluster.management.http.actor import HEALTH_CHECKS
from cluster.management.http.endpoints import ENDPOINTS
from tests.prometheus.faults import FAULTS
from tests.prometheus.files import BOARD, DEPLOY, RULES, metrics_in, queries
from tests.prometheus.metrics import metrics_of_nodes

GROUPING = re.compile(r"\b(?:by|on) \(([^)]*)\)")
ADDED = {"job", "instance", "le", "alertname", "alertstate"}
"""Labels that Prometheus adds, or its format."""
PAGES = DEPLOY.parent / "alerts"


def labels_in(text):
    return set(re.findall(r"(\w+)\s*(?:=~|!~|!=|=)", text))


@pytest.mark.parametrize("query", [*queries("hypercache"), *(each["expr"] for each in RULES)])
def test_every_query_names_metrics_and_labels_of_nodes(query):
    metrics = metrics_of_nodes() | {"up": ("gauge", ())}
    labels = set(ADDED)
    for selected in metrics_in(query):
        name, _, matchers = selected.partition("{")
        name = re.sub("_(bucket|sum|count)$", "", name) if name not in metrics else name
        kind, own = metrics[name]
        assert kind == "histogram" or name == selected.partition("{")[0]
        assert labels_in(matchers) <= {*own, *ADDED}
        labels |= set(own)
    for names in GROUPING.findall(query):
        assert set(names.split(", ")) <= labels
    assert metrics_in(query) or "ALERTS" in query


def test_every_alert_has_a_fault_that_plays_it():
    assert [rule["alert"] for rule in RULES] == list(FAULTS)


def test_panels_have_ids_of_their_own_and_do_not_overlap():
    panels = BOARD["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    places = [
        (x, y)
        for place in (panel["gridPos"] for panel in panels)
        for x in range(place["x"], place["x"] + place["w"])
        for y in range(place["y"], place["y"] + place["h"])
    ]
    assert len(set(places)) == len(places)
    assert max(x for x, _ in places) < 24, "Grafana's grid has 24 columns"


def page_of(rule):
    return DEPLOY.parents[1] / rule["annotations"]["runbook"]


def test_every_alert_has_a_page_that_the_index_lists():
    critical, _, warning = (PAGES / "README.md").read_text().partition("## Warnings")
    lists = {"critical": critical, "warning": warning}
    for rule in RULES:
        name, severity = rule["alert"], rule["labels"]["severity"]
        assert page_of(rule) == PAGES / f"{name}.md"
        assert f"\nSeverity: {severity}." in page_of(rule).read_text()
        assert f"* [{name}]({name}.md)" in lists[severity]
    assert {each.stem for each in PAGES.glob("*.md")} == {"README", *FAULTS}


def test_the_pages_ask_for_what_nodes_serve():
    served = {each.path for each in ENDPOINTS} | set(HEALTH_CHECKS)
    for page in PAGES.glob("*.md"):
        paths = re.findall(r"http://[\d.]+:8946(/[\w/]*)", page.read_text())
        assert set(paths) <= served


def test_the_page_about_lost_writes_finds_the_line_of_the_log():
    [word] = re.findall(
        r"hypercache .* grep -i (\w+)", (PAGES / "HyperCacheDataLoss.md").read_text()
    )
    rebalancer = DEPLOY.parents[1] / "cluster/services/rebalancer/rebalancer.py"
    [line] = re.findall(r'f"(possible .*) in \{len\(lost\)', rebalancer.read_text())
    assert word in line


def test_no_page_advises_an_import_that_replaces_newer_values():
    advice = [
        line
        for page in PAGES.glob("*.md")
        for line in re.findall(r"hypercache import .*", page.read_text())
    ]
    assert advice
    assert [line for line in advice if "--skip-existing" not in line] == []


def test_alerts_and_manual_have_the_limits_of_the_doctor():
    expressions = {rule["alert"]: rule["expr"].strip() for rule in RULES}
    assert f"+ {LOSS_COST} * quantile" in expressions["HyperCacheNoHeadroom"]
    assert expressions["HyperCacheNoHeadroom"].endswith(f"> {BUSY_MAX}")
    assert expressions["HyperCacheContainerFull"].endswith(f"> {RESIDENT_SHARE_MAX}")
    assert f"> {UNLIMITED_SHARE_MAX}\n" in expressions["HyperCacheContainerFull"]
    assert f"> {DISK_SHARE_MAX} *" in expressions["HyperCacheDiskFilling"]
    assert f">= {JOURNAL_MULTIPLE} *" in expressions["HyperCacheDiskFilling"]
    assert expressions["HyperCacheCopiesStuck"].endswith(f"> {STUCK_S:g}")
    page = (DEPLOY.parent / "operating" / "sizing.md").read_text()
    sizes, shares = re.findall(r"^\| (?:nodes with an even|each may be) .*", page, re.MULTILINE)
    most = [BUSY_MAX / busy_after_loss([1.0], int(size)) for size in re.findall(r"\d+", sizes)]
    assert re.findall(r"\d+", shares) == [f"{100 * each:.0f}" for each in most]
