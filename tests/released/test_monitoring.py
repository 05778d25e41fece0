"""The alert rules and the dashboard that users copied from the last release still work."""

import re

import pytest

from tests.prometheus.metrics import metrics_of_nodes
from tests.released.history import released_files

pytestmark = pytest.mark.slow

METRIC = r"hypercache_dist_[a-z0-9_]+"


def test_nodes_export_every_metric_of_the_released_files():
    files = released_files(METRIC, "docs/deploy")
    assert {"docs/deploy/prometheus/alerts.yml", "docs/deploy/grafana/hypercache.json"} <= {*files}
    exported = set()
    for name, (kind, _) in metrics_of_nodes().items():
        endings = ("_bucket", "_sum", "_count") if kind == "histogram" else ("",)
        exported |= {name + each for each in endings}
    assert {
        name for text in files.values() for name in re.findall(METRIC, text)
    } - exported == set()
