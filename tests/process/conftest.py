"""Fixtures of the tests that need real node processes.

Starting a node costs a second of processor time. So tests that leave a cluster as they found it
share one; those that end or pause nodes, or make them remember foreign ones, have their own.
"""

import threading
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager

import pytest
import trio

from cluster.launch import LocalCluster, launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED


@pytest.fixture(autouse=True)
def patient_commands(monkeypatch):
    """Let a command wait for an answer as long as a test does, unless it has its own timeout."""
    monkeypatch.setenv("HYPERCACHE_TIMEOUT", f"{PATIENCE_S:g}s")


@pytest.fixture
async def local_cluster(tmp_path):
    """Three ready node processes for this test alone; their output is in the test's directory."""
    async with launch_cluster(3, options=UNHURRIED, log_dir=tmp_path / "nodes") as cluster:
        yield cluster


@pytest.fixture
def shared_cluster(clusters, request):
    """Three node processes that other tests use, too: leave them unharmed, and use your own
    keys.
    """
    yield from clusters.lent(request.session)


@pytest.fixture
def shared_chaos_cluster(clusters, request):
    """Share a cluster started with `--chaos`, and with compressed frames: end the faults that you
    add.

    Lost records stay lost: these nodes do not compare their replicas.
    """
    options = ("--chaos", "--compression", "zstd", "--no-anti-entropy")
    yield from clusters.lent(request.session, *options)


@pytest.fixture(scope="session")
def clusters(tmp_path_factory):
    kept = Clusters(tmp_path_factory)
    yield kept
    kept.end()


class Clusters:
    """The shared clusters by their options; the first test that needs one starts it."""

    def __init__(self, directories) -> None:
        self._directories = directories
        self._running: dict[tuple[str, ...], tuple[LocalCluster, ExitStack]] = {}

    def lent(self, session, *options: str) -> Iterator[LocalCluster]:
        """Lend a cluster to a test. If the test fails or leaves faults, the next test gets a
        new cluster.
        """
        if options not in self._running:
            stack = ExitStack()
            held = held_by_a_thread(self._directories.mktemp("shared"), options)
            self._running[options] = stack.enter_context(held), stack
        cluster, stack = self._running[options]
        failed = session.testsfailed
        yield cluster
        harm = harm_to(cluster)
        if harm or session.testsfailed > failed:
            del self._running[options]
            stack.close()
        assert not harm, f"{harm}: a test that does so needs a cluster of its own"

    def end(self) -> None:
        with ExitStack() as all_of_them:
            for _, stack in self._running.values():
                all_of_them.push(stack)


def harm_to(cluster: LocalCluster) -> str:
    """Describe the damage that a test has done to shared nodes; empty if there is none."""
    ended = [node.id for node in cluster.nodes if not node.running]
    if ended:
        return f"{', '.join(ended)} ended"
    upset = [node.id for node in cluster.nodes if "Traceback" in node.log_path.read_text()]
    return f"there is a traceback in the log of {', '.join(upset)}" if upset else ""


@contextmanager
def held_by_a_thread(log_dir, options) -> Iterator[LocalCluster]:
    """Run a cluster in a thread, since it outlives the trio run of a single test."""
    started: Future[LocalCluster] = Future()
    over = threading.Event()

    async def hold() -> None:
        async with launch_cluster(3, options=(*UNHURRIED, *options), log_dir=log_dir) as cluster:
            started.set_result(cluster)
            await trio.to_thread.run_sync(over.wait)

    with ThreadPoolExecutor(1) as thread:
        held = thread.submit(trio.run, hold)
        try:
            wait((started, held), return_when=FIRST_COMPLETED)
            if held.done():
                held.result()  # raises why it did not start
            yield started.result()
        finally:
            over.set()
        held.result()
