"""Settings that make a commit's test results the same on any machine and in any test order.

All randomness has a fixed seed, and Hypothesis has no deadlines. To search for new cases,
run `pytest --hypothesis-profile=default -n auto tests/core`.
"""

import gc
import os
import re
import signal
import sys
import zlib
from functools import cache
from itertools import combinations

import hypothesis
import pytest
from _pytest.mark.expression import Expression
from hypothesis.internal.conjecture import providers

from actors.testing import seeded_scheduler
from cluster.client.near import fresh_reads

# A shell without job control starts background commands with SIGINT ignored. Child processes would
# inherit that, and tests that interrupt one would hang.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Many containers disable bytecode caching. Every worker, node and command that a test starts would
# then recompile its imports.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

hypothesis.settings.register_profile(
    "repeatable",
    derandomize=True,
    database=None,
    deadline=None,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
)
hypothesis.settings.load_profile("repeatable")

# Hypothesis also draws constants from the project modules that are loaded, so a test's inputs would
# depend on which tests ran before it. There is no public way to turn this off.
if hasattr(providers, "_get_local_constants"):
    providers._get_local_constants = providers.Constants


MARKED = re.compile(r"\bmark\.(slow|process|swarm|nightly|soak|browser)\b")
MODULE_MARKS = re.compile(r"^pytestmark = [][\w., ]+$", re.MULTILINE)


def pytest_addoption(parser):
    parser.addoption("--first-seed", type=int, default=1, help="for the tests of planted bugs")
    parser.addoption("--seeds", type=int, default=1, help="how many seeds each script plays")
    parser.addoption("--search", type=int, default=10, help="most plans for a rare planted bug")


def pytest_generate_tests(metafunc):
    """Run each test that takes `any_seed` once per seed. Such a test must pass with any seed."""
    if "any_seed" in metafunc.fixturenames:
        first, count = metafunc.config.option.first_seed, metafunc.config.option.seeds
        metafunc.parametrize("any_seed", range(first, first + count))


def selects(expression, marks):
    return Expression.compile(expression).evaluate(lambda name, **_: name in marks)


@cache
def may_select(expression, marks):
    """Whether `-m` can select a test that has these marks and any number of others."""
    names = set(re.findall(r"\w+", expression)) - {"and", "or", "not"}
    others = (each for count in range(len(names) + 1) for each in combinations(names, count))
    return any(selects(expression, marks.union(each)) for each in others)


def pytest_ignore_collect(collection_path, config):
    """Skip files in which `-m` selects nothing, since every worker would import them."""
    wanted = config.option.markexpr
    if not wanted or not collection_path.match("test_*.py"):
        return None
    source = collection_path.read_text(encoding="utf-8")
    if not MARKED.search(source):
        return None if selects(wanted, ()) else True
    common_marks = frozenset(MARKED.findall(" ".join(MODULE_MARKS.findall(source))))
    return None if may_select(wanted, common_marks) else True


def pytest_configure():
    """Collect garbage less often.

    By default, collection takes a third of the import time and a fifth of protocol model run time.
    """
    gc.set_threshold(50_000)


def pytest_collection_finish():
    """Exclude existing objects from garbage collection, since they live until the end."""
    # Make Hypothesis create its random source before the freeze. On first use, Hypothesis warns if
    # the collector finds no referrers of that source, and the collector ignores frozen objects.
    hypothesis.find(hypothesis.strategies.none(), lambda _: True)
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def no_open_fresh_reads():
    """End `FreshReads` blocks that a signal or a framework left open in an earlier test.

    In a program, such a block costs one miss per older entry, but here it would change hit counts.
    """
    fresh_reads._blocks.set(())


@pytest.fixture(autouse=True)
def seeded_order_of_tasks(request):
    """Seed trio's random task order from the test's id."""
    with seeded_scheduler(zlib.crc32(request.node.nodeid.encode())):
        yield
