"""Today's list of public names has all those of the last release.

`tests/test_public_api.py` compares that list with the code, so it misses a name that left both.
"""

import pickle
import re

import pytest

from cluster.client import Consistency
from tests.process.cluster.test_rolling_upgrade import ROOT
from tests.released.history import released_files

PAGE = "docs/public-api.md"
REMOVED = {("chaos", "SimulationWarning")}
"""The changelog has an upgrade step for each."""


def names_in(page):
    """Return pairs of a module or class, and one of its names."""
    return {
        (owner, name)
        for owner, columns in re.findall(r"^\| `([\w.]+)` \|(.*)$", page, re.MULTILINE)
        for name in re.findall(r"`(\w+)`", columns)
    }


@pytest.mark.slow
def test_no_public_name_is_gone():
    released = names_in(released_files(".", PAGE)[PAGE])
    assert {("cluster.client", "Stamp"), ("chaos.world.World", "crash")} <= released
    assert released - names_in((ROOT / PAGE).read_text()) <= REMOVED


def test_a_consistency_level_has_the_pickle_of_earlier_releases():
    stored = b"\x80\x02ccluster.core.values\nConsistency\nq\x00K\x03\x85q\x01Rq\x02."
    assert pickle.loads(stored) is Consistency.ALL
    assert pickle.dumps(Consistency.ALL, 2) == stored
