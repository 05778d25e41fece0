"""The pages about running nodes: configurations that nodes accept, and metrics that exist."""

import re
import shlex
from pathlib import Path

import pytest

from cluster.cli.main import parse_line
from cluster.config import load
from cluster.gateway.access.identity_file import identities_of
from cluster.net.tls.certificates import Certificates
from cluster.net.tls.files import TlsFiles
from cluster.parsing.values import is_local
from docs.site import reference
from tests.kit.certificates import Office
from tests.prometheus.metrics import metrics_of_nodes

DOCS = Path(__file__).parents[2] / "docs"
SECTION = re.compile(r"^## Metrics without an alert\n(.*?)^## ", re.MULTILINE | re.DOTALL)
UNITS = ("_total", "_seconds", "_bytes", "_warming")
NAME = re.compile(r"`([a-z_]+)(?:\{[^`]*\})?`")


def blocks(page, language):
    """Return the code blocks of a page in this language, as one text."""
    text = (DOCS / page).read_text()
    return "".join(re.findall(rf"^ *```{language}\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL))


def test_a_node_accepts_the_complete_configuration_with_its_certificates_and_identities(tmp_path):
    Office(tmp_path).files("n1", names=("n1.example",))
    (tmp_path / "peer.secret").write_text("5" * 64)
    (tmp_path / "auth.toml").write_text('[peer]\nsecret_file = "peer.secret"\n')
    file = tmp_path / "node.toml"
    file.write_text(blocks("operating/deploy.md", "toml"))

    config = load(["--config", str(file)], {})

    assert (config.node_id, config.founding.founders, len(config.seeds)) == ("n1", 3, 2)
    assert (config.resp_ordered, config.resp_redeliver) == ("0.0.0.0:6379", "all")
    assert config.token_warning() == config.advertise_warning() == ""
    files = TlsFiles(config.tls_cert, config.tls_key, config.tls_ca)
    name, _, _ = config.advertise.partition(":")
    assert name in Certificates(files, config.tls_client_auth).current.names
    assert not identities_of(config).authority.is_open


@pytest.mark.parametrize(
    "page",
    [
        "three-nodes",
        "operating/deploy",
        "operating/monitoring",
        "operating/scaling",
        "operating/sizing",
        "operating/troubleshooting",
        "operating/upgrading",
        "reference/options",
    ],
)
def test_the_commands_of_a_guide_have_valid_arguments(page):
    text = (DOCS / f"{page}.md").read_text().replace('"$node"', "n1")
    lines = re.findall(r"^ *hypercache (.*?)(?: [#|&]| 2>|$)", text, re.MULTILINE)
    assert lines
    for command, *arguments in map(shlex.split, lines):
        if command == "node":
            config = load(arguments, {})
            assert config.auth_file or all(map(is_local, config.ports.values())), arguments
        else:
            parse_line([command, *arguments])


@pytest.mark.slow
def test_every_signal_is_a_metric_that_the_nodes_have():
    metrics = {name.removeprefix("hypercache_dist_") for name in metrics_of_nodes()}
    counters = {NAME.search(each)[1] for each in reference.counters()}
    (section,) = SECTION.findall((DOCS / "operating" / "monitoring.md").read_text())
    rows = [line.split("|") for line in section.splitlines() if line.startswith("| `")]
    signals = {name for row in rows for name in NAME.findall(row[1])}
    advice = {name for row in rows for name in NAME.findall("".join(row[2:]))}
    assert len(signals) > 10
    assert signals <= metrics
    assert {name for name in advice if name.endswith(UNITS)} <= metrics | counters
