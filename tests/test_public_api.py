"""The code exports exactly the public names that docs/public-api.md lists."""

import importlib.metadata
import inspect
import pkgutil
import re
import subprocess
import sys
from pathlib import Path

import pytest

import cluster
from docs.site.internal_members import INTERNAL_MEMBERS

ROOT = Path(__file__).parents[1]
PAGE = (ROOT / "docs" / "public-api.md").read_text()
LISTED = {
    module: re.findall(r"`(\w+)`", names)
    for module, names in re.findall(r"^\| `([\w.]+)` \|.*\| (.*) \|$", PAGE, re.MULTILINE)
}


@pytest.mark.parametrize("name", LISTED)
def test_a_public_module_exports_its_listed_names_and_no_others(name):
    module = importlib.import_module(name)
    assert sorted(module.__all__) == sorted(LISTED[name])
    assert [each for each in LISTED[name] if not hasattr(module, each)] == []


def test_no_private_module_has_a_list_of_exports():
    exporting = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
        for top in ("actors", "cluster", "chaos")
        for path in (ROOT / top).rglob("*.py")
        if re.search(r"^__all__\b", path.read_text(), re.MULTILINE)
    }
    assert exporting == LISTED.keys()


def test_the_listed_programs_can_be_run_as_modules():
    programs = re.findall(r"`python -m ([\w.]+)`", PAGE)
    assert len(programs) == 6
    for name in programs:
        path = ROOT / name.replace(".", "/")
        file = path / "__main__.py" if path.is_dir() else path.with_suffix(".py")
        assert 'if __name__ == "__main__":' in file.read_text(), name


def test_the_version_is_that_of_the_distribution():
    assert cluster.__version__ == importlib.metadata.version("hypercache-cluster")
    assert not hasattr(cluster, "version")


def members_of(kind):
    """Return the public class and instance attributes that our code defines for a class."""
    return {
        name
        for base in kind.__mro__
        if base.__module__.partition(".")[0] in ("actors", "chaos", "cluster")
        for name in (*vars(base), *re.findall(r"\bself\.(\w+)", inspect.getsource(base)))
        if name[0] != "_"
    }


@pytest.mark.parametrize("name", INTERNAL_MEMBERS)
def test_each_internal_member_exists(name):
    module, _, kind = name.rpartition(".")
    assert kind in LISTED[module]
    assert INTERNAL_MEMBERS[name] <= members_of(pkgutil.resolve_name(name))


def test_the_manual_and_its_scenarios_use_no_internal_member_of_the_world():
    paths = [*(ROOT / "docs").rglob("*.md"), *(ROOT / "docs" / "examples").glob("*.py")]
    paths += (ROOT / "chaos" / "scenarios").rglob("*.py")
    used = {name for path in paths for name in re.findall(r"\bworld\.(\w+)", path.read_text())}
    assert "workload" in used
    assert not used & INTERNAL_MEMBERS["chaos.world.World"]


HELP = """
import pydoc, sys
import chaos

pydoc.render_doc(chaos)
assert [name for name in sys.modules if name.startswith(("chaos.", "pytest"))] == []
pydoc.render_doc("cluster.client.django")
"""


@pytest.mark.slow
def test_help_needs_neither_the_simulator_nor_django_settings(monkeypatch):
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    subprocess.run([sys.executable, "-c", HELP], check=True, cwd=ROOT)
