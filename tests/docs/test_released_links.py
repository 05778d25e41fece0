"""Links in released messages and deployment files, and in the last README and changelog, work."""

import ast
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
RELEASES = (
    "a095549", "b9e35eb", "35fed48b", "2d5185de", "09a92d19", "d251ea40", "9ba68ede", "68fb1495",
    "2df046d5", "3d62ef34", "5791e9e5",
)  # fmt: skip
SHIPPED = "actors", "chaos", "cluster", "docs/deploy"
FRONT_PAGES = "README.md", "CHANGELOG.md"
ADDRESS = re.compile(r"(docs/[\w/-]+\.md)(?:#([\w-]+)|, ([A-Z][a-z ]*[a-z])[:)])?")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
EXPLICIT_ANCHOR = re.compile(r'^<a id="(.*)"></a>$', re.MULTILINE)

pytestmark = pytest.mark.slow


def git(*arguments):
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


def skip_without(commit):
    command = ["git", "cat-file", "-e", commit]
    if subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode:
        pytest.skip(f"commit {commit} is not there: this is no full clone")


def messages_in(source):
    """Return the strings of a Python module that are no docstrings."""
    nodes = [*ast.walk(ast.parse(source))]
    docstrings = {each.value for each in nodes if isinstance(each, ast.Expr)}
    constants = [each for each in nodes if isinstance(each, ast.Constant)]
    return [
        each.value for each in constants if isinstance(each.value, str) and each not in docstrings
    ]


def addresses_in(release):
    """Return each page that a release names, with the heading in it or an empty string."""
    skip_without(release)
    found = set()
    paths = SHIPPED + FRONT_PAGES if release == RELEASES[-1] else SHIPPED
    for file in git("grep", "-l", r"docs/.*\.md", release, "--", *paths).split():
        source = git("show", file)
        for text in messages_in(source) if file.endswith(".py") else [source]:
            found.update((page, anchor or title) for page, anchor, title in ADDRESS.findall(text))
    return found


def anchor_of(heading):
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def is_there(page, heading):
    if not (ROOT / page).exists():
        return False
    text = (ROOT / page).read_text()
    headings = HEADING.findall(text) + EXPLICIT_ANCHOR.findall(text)
    short_forms = [each.partition(":")[0] for each in headings]  # as messages quote them
    anchors = map(anchor_of, headings + short_forms)
    return not heading or anchor_of(heading) in anchors


@pytest.fixture(scope="module")
def addresses():
    return {each for release in RELEASES for each in addresses_in(release)}


def test_a_moved_page_stays_only_where_a_release_leads(addresses):
    moved = set(git("grep", "-l", "^# Moved$", "--", "docs/*.md").split())
    assert moved <= {page for page, _ in addresses}


def test_released_addresses_lead_somewhere(addresses):
    assert ("docs/alerts/HyperCacheNodeDown.md", "") in addresses
    assert ("docs/redis.md", "Transactions") in addresses
    assert ("docs/tutorial.md", "") in addresses
    missing = sorted(each for each in addresses if not is_there(*each))
    assert missing == [], 'leave a page there that is titled "Moved", and links to the new one'
