"""Settings for all tests: the same commit gives the same result, on any machine and in any order.

Everything random has a fixed seed, and no test is judged by time. To let Hypothesis look for new
cases, run it by hand: `pytest --hypothesis-profile=default -n auto tests/core`.
"""

import gc
import os
import re
import signal
import sys
import zlib

import hypothesis
import pytest
from _pytest.mark.expression import Expression
from hypothesis.internal.conjecture import providers

from actors.testing import seeded_scheduler

# A shell without job control starts what runs in the background with SIGINT ignored, and every
# process that a test starts would inherit that: tests that interrupt one would wait for ever.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Many containers forbid keeping bytecode. Then each worker, and each node or command that a test
# starts, would compile all that it imports.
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

# Hypothesis also draws constants of whatever modules of ours are loaded by then, so what a test is
# given would depend on the tests that ran before it in this process. There is no public switch.
if hasattr(providers, "_get_local_constants"):
    providers._get_local_constants = providers.Constants


MARKED = re.compile(r"\bmark\.(slow|process|swarm|nightly|soak|browser)\b")


def pytest_addoption(parser):
    parser.addoption("--first-seed", type=int, default=1, help="for the tests of planted bugs")
    parser.addoption("--seeds", type=int, default=1, help="how many seeds each script plays")
    parser.addoption("--search", type=int, default=10, help="most plans for a rare planted bug")


def pytest_generate_tests(metafunc):
    """A test that takes `any_seed` has to pass with every seed."""
    if "any_seed" in metafunc.fixturenames:
        first, count = metafunc.config.option.first_seed, metafunc.config.option.seeds
        metafunc.parametrize("any_seed", range(first, first + count))


def pytest_ignore_collect(collection_path, config):
    """Do not import files in which `-m` selects nothing: most have no test with a mark.

    Each process of `-n` imports all that it collects, which takes longer than many a test.
    """
    wanted = config.option.markexpr
    if collection_path.suffix != ".py" or not wanted:
        return None
    if Expression.compile(wanted).evaluate(lambda *_, **__: False):
        return None  # tests without a mark are wanted
    return None if MARKED.search(collection_path.read_text()) else True


def pytest_configure():
    """Collect garbage less often: it takes a third of the time of imports, a fifth of models."""
    gc.set_threshold(50_000)


def pytest_collection_finish():
    """Exclude the objects that exist by now from garbage collection: they stay to the end."""
    # Hypothesis creates its random source when first used. It asks the collector which objects
    # refer to it, and warns if there is none, as with frozen ones.
    hypothesis.find(hypothesis.strategies.none(), lambda _: True)
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def seeded_order_of_tasks(request):
    """Trio shuffles the tasks that are ready: in each test by a seed of its own."""
    with seeded_scheduler(zlib.crc32(request.node.nodeid.encode())):
        yield
