"""Reads the files of the last release from git history."""

import subprocess

import pytest

from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT


def released_files(pattern, *paths):
    """Return, by name, the text of each released file below `paths` that has a matching line."""

    def git(*arguments):
        return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)

    try:
        git("cat-file", "-e", LAST_RELEASE)
    except subprocess.CalledProcessError:
        pytest.skip(f"commit {LAST_RELEASE} is not there: this is no full clone")
    found = git("grep", "-lE", pattern, LAST_RELEASE, "--", *paths).splitlines()
    return {each.partition(":")[2]: git("show", each) for each in found}
