"""A release has tested dependencies, and a tag that matches the version and the changelog."""

import shutil
import subprocess
import tomllib
from itertools import chain
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[1] / ".ci" / "release"


def test_ci_installs_the_oldest_versions_that_the_package_accepts():
    project = tomllib.loads((SCRIPT.parents[1] / "pyproject.toml").read_text())["project"]
    required = chain(project["dependencies"], *project["optional-dependencies"].values())
    oldest = {each.partition(",")[0].replace(">=", "==") for each in required}
    assert oldest - set(SCRIPT.with_name("constraints.txt").read_text().split()) == set()


@pytest.fixture
def repository(tmp_path):
    """A repository at version 1.2.0, whose changelog has no section for it."""
    (tmp_path / ".ci").mkdir()
    shutil.copy(SCRIPT, tmp_path / ".ci")
    (tmp_path / "pyproject.toml").write_text('[project]\nversion = "1.2.0"\n')
    (tmp_path / "CHANGELOG.md").write_text("# Changelog\n\n## 1.1.0\n\n* Older.\n")
    git(tmp_path, "init", "--quiet")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "--quiet", "--message", "Begin")
    return tmp_path


def git(where, *command):
    own = ("-c", "user.name=test", "-c", "user.email=test@example.com")
    subprocess.run(["git", *own, *command], cwd=where, check=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tags", "arguments", "message"),
    [
        ((), (), "which tag?"),
        ((), ("v1.2.0",), "there is no tag v1.2.0"),
        (("v1.3.0",), ("v1.3.0",), "v1.3.0 is not the version in its pyproject.toml"),
        (("v1.2.0",), ("v1.2.0",), 'has no section "## 1.2.0"'),
    ],
)
def test_a_tag_that_does_not_fit_is_refused(repository, tags, arguments, message):
    for tag in tags:
        git(repository, "tag", tag)
    done = subprocess.run(
        [repository / ".ci" / "release", *arguments], capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert message in done.stderr
    assert not list(repository.glob("dist/*"))


def test_unreleased_changes_do_not_have_the_version_of_a_release():
    """If a later commit had the version of a release, pip would not upgrade to it."""
    root = SCRIPT.parents[1]
    version = tomllib.loads((root / "pyproject.toml").read_text())["project"]["version"]
    sections = [
        line for line in (root / "CHANGELOG.md").read_text().splitlines() if line[:3] == "## "
    ]
    if sections[0] == "## Unreleased":
        assert version.endswith(".dev0")
        assert f"## {version.removesuffix('.dev0')}" not in sections
    else:
        assert sections[0] == f"## {version}"
