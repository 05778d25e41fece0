"""Today's code has all public names of the last release.

`tests/test_public_api.py` compares today's list with the code, so it misses a name that left both.
"""

import inspect
import pickle
import pkgutil
import re

import pytest

from cluster.client import Consistency
from tests.released.history import released_files
from tests.test_public_api import members_of

PAGE = "docs/public-api.md"
REMOVED = set()
"""The changelog has an upgrade step for each."""


def names_of(owner):
    """Return the exports of a module, or the members of a class."""
    found = pkgutil.resolve_name(owner)
    return members_of(found) if inspect.isclass(found) else found.__all__


@pytest.mark.slow
def test_no_public_name_is_gone():
    page = released_files(".", PAGE)[PAGE]
    rows = re.findall(r"^\| `([\w.]+)` \|.*\|(.*)\|$", page, re.MULTILINE)
    released = {(owner, name) for owner, names in rows for name in re.findall(r"`(\w+)`", names)}
    assert ("cluster.client", "Stamp") in released
    assert released - {(owner, name) for owner, _ in rows for name in names_of(owner)} <= REMOVED


def test_a_consistency_level_has_the_pickle_of_earlier_releases():
    stored = b"\x80\x02ccluster.core.values\nConsistency\nq\x00K\x03\x85q\x01Rq\x02."
    assert pickle.loads(stored) is Consistency.ALL
    assert pickle.dumps(Consistency.ALL, 2) == stored
