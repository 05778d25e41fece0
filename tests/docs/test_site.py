"""The site of the manual builds: no broken link, no page outside the navigation."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from actors.tracing import FIELDS
from chaos.runner.catalogue import built_in
from cluster.cli.main import MODULES, PROGRAMS
from cluster.config import Config
from cluster.core.messages.operations import FailureCode
from cluster.management.http.endpoints import ENDPOINTS
from cluster.parsing.option_table import options_of
from cluster.redis.core.commands.table import COMMANDS
from cluster.wire.messages import MESSAGE_TYPES
from docs.site.reference import stale_pages
from tests.test_public_api import LISTED

ROOT = Path(__file__).parents[2]
LANDING = (ROOT / "docs/site/index.html").read_text()
ONLY_LINKS = ("-b", "dummy")


def build(source, site, *options):
    """Return the exit code and the warnings."""
    command = [sys.executable, "-m", "sphinx", "-qW", "-c", ROOT / "docs/site", *options]
    done = subprocess.run([*command, source, site], capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


@pytest.mark.slow
def test_every_link_leads_somewhere_and_every_page_is_in_the_navigation(tmp_path):
    code, warnings = build(ROOT, tmp_path, *ONLY_LINKS)
    assert code == 0, f"{warnings}\nCONTRIBUTING.md explains the navigation."


@pytest.mark.slow
def test_broken_links_and_forgotten_pages_fail_the_build(tmp_path):
    docs = tmp_path / "docs"
    docs.mkdir()
    (docs / "README.md").write_text("# Index\n\n## Group\n\n* [Listed](listed.md)\n")
    (docs / "forgotten.md").write_text("# Forgotten\n")
    links = "[a](nopage.md) [b](README.md#noheading) [c](#nothere) [d](nofile.py) ![e](noimage.png)"
    (docs / "listed.md").write_text(f"# Listed\n\n{links}\n")
    code, warnings = build(tmp_path, tmp_path / "build", *ONLY_LINKS)
    assert code != 0
    for each in ("forgotten", "nopage", "noheading", "nothere", "nofile", "noimage"):
        assert each in warnings


def test_the_links_of_the_landing_page_lead_to_pages():
    """Sphinx does not check links in templates."""
    pages = re.findall(r"pathto\('(.*?)'\)", LANDING)
    assert pages
    assert [page for page in pages if not (ROOT / f"{page}.md").exists()] == []


@pytest.mark.slow
def test_the_example_of_the_landing_page_prints_what_it_shows(hypercache_address, capsys):
    example = LANDING.partition('{% call code("python") %}')[2].partition("{% endcall %}")[0]
    exec(example.replace("127.0.0.1:7946", hypercache_address), {})
    shown = re.findall(r"print.*  # (.*)", example)
    assert shown
    assert capsys.readouterr().out.splitlines() == shown


@pytest.mark.process
def test_the_generated_text_is_that_of_the_code():
    assert list(stale_pages()) == [], "run `python -m docs.site.reference`"


@pytest.mark.slow
def test_the_markdown_has_the_whole_reference():
    def text(page):
        return (ROOT / f"docs/{page}.md").read_text().replace("`", "").replace("\n* ", "\n")

    def words(*pages):
        return set(re.findall(r"[\w.-]*\w", "".join(map(text, pages))))

    source = "".join(path.read_text() for path in (ROOT / "cluster").rglob("*.py"))
    metrics = set(re.findall(r'"(hypercache_dist_\w*_(?:total|seconds|bytes))"', source))
    assert len(metrics) > 30
    assert metrics <= words("reference/metrics")
    assert {each.flag for each in options_of(Config)} <= words("reference/options")
    assert {*PROGRAMS, *sum(MODULES.values(), ())} <= words("reference/commands")
    assert {name.upper() for name in COMMANDS} <= words("reference/redis")
    assert "requests_repeated" in words("reference/metrics")
    assert set(FIELDS) <= words("reference/traces")
    assert built_in().keys() <= words("reference/testing")
    assert {each.name for each in FailureCode} <= words("protocol/messages")
    tags = re.findall(
        r"(?:^|[:,] )(\d+) \[?([A-Z][a-z]\w+)", text("protocol/messages"), re.MULTILINE
    )
    assert {int(tag): name for tag, name in tags} == {
        tag: kind.__name__ for tag, kind in MESSAGE_TYPES.items()
    }
    routes = re.findall(
        r"^([A-Z]+) (/[\w/{}.]+)(?: \(topic (\w+)\))?",
        text("reference/http").partition("generated: routes")[2],
        re.MULTILINE,
    )
    assert set(routes) == {(each.method, each.path, each.topic) for each in ENDPOINTS}
    api = words("reference/client", "reference/testing", "internals/actors")
    assert {name for name in LISTED if name != "cluster"} <= api
    assert "Cache.get_many" in api
    assert not api & {"attr_dict", "TIMEOUT_S_DEFAULT", "World.end_waits"}


@pytest.mark.nightly
def test_the_site_loads_nothing_from_elsewhere(tmp_path):
    code, warnings = build(ROOT, tmp_path)
    assert code == 0, warnings
    loads = re.compile(r"""(?:<link [^>]*href=|\bsrc=|url\(|@import )["']?(?:https?:)?//""")
    files = [path for path in tmp_path.rglob("*") if path.suffix in (".html", ".css")]
    assert [path for path in files if loads.search(path.read_text())] == []
    landing = (tmp_path / "index.html").read_text()
    assert 'src="_static/console.png"' in landing
    assert (tmp_path / "_static/console.png").exists()
