"""docs/public-api.md is the one list of public names, and the code has exactly those."""

import importlib.metadata
import re
from pathlib import Path

import pytest

import cluster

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
