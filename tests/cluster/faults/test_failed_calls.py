"""The traces of nodes say why calls have failed, and tell the story of each usual break."""

import json
import re
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from actors.__main__ import main
from actors.testing import virtual
from actors.tracing import TraceWriter
from cluster.client.machine.call_log import OTHERS_MAX
from cluster.client.machine.core import ClientCore
from cluster.errors import ClusterError, Overloaded, Timeout, Unavailable, WrongValue
from cluster.gateway.websocket import call_reports
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

pytestmark = pytest.mark.slow

SMALL = {"memory_max_bytes": 1 << 20, "value_max_bytes": 30_000}
BOTH_PATHS = pytest.mark.parametrize("direct", [True, False])


class Traces:
    """The files of a running cluster, as `python -m actors` shows them."""

    def __init__(self, folder, capsys):
        self.folder = folder
        self.capsys = capsys
        self.warnings = ""

    @asynccontextmanager
    async def cluster(self, **options):
        async with memory_cluster(**options) as cluster, trio.open_nursery() as nursery:
            for name in cluster.names:
                trace = cluster[name].node.system.trace
                writer = TraceWriter(self.folder / name, trace, sample=0.0, threads=False)
                await nursery.start(writer.run)
            yield cluster
            nursery.cancel_scope.cancel()

    def show(self, *arguments):
        """Return what the command prints, and keep its standard error in `warnings`."""
        self.capsys.readouterr()
        assert main([*map(str, sorted(self.folder.iterdir())), *arguments]) == 0
        out, self.warnings = self.capsys.readouterr()
        return out

    def failed(self):
        """Return the rows of the failed calls, by chain."""
        rows = map(json.loads, self.show("--failed", "1000", "--json").splitlines())
        return {int(row["chain_id"], 16): row for row in rows}

    def assert_explained(self, error):
        """Each view begins the cause with the message of the error."""
        chain = f"{error.chain:x}"
        assert self.failed()[error.chain]["reason"] == str(error)
        assert self.show("--chain", chain, "--tree").splitlines()[-1].startswith(str(error))
        for view in ("--failed", "--slow"):
            (row,) = (each for each in self.show(view, "1000").splitlines() if chain in each)
            assert re.search(rf"{chain} +\S+ +{re.escape(str(error))}", row)


@pytest.fixture
def traces(tmp_path, capsys):
    return Traces(tmp_path, capsys)


async def errors_of(cache, count, value=1, pause_s=0.1):
    """Write `count` keys, one after the other; return the errors of those that failed."""
    errors = []
    for number in range(count):
        try:
            await cache.set(f"k{number}", value)
        except ClusterError as error:
            errors.append(error)
        await trio.sleep(pause_s)
    return errors


@asynccontextmanager
async def warm_client(cluster, **options):
    async with cluster.client(timeout=1, **options) as cache:
        await trio.sleep(0.1)
        await cache.get("first")
        yield cache


@BOTH_PATHS
@virtual()
async def test_a_killed_and_a_frozen_node_are_both_named(traces, direct):
    async with traces.cluster(**QUIET) as cluster, warm_client(cluster, direct=direct) as cache:
        cluster.kill("n3")
        await trio.sleep(2)
        cluster.network.faults.partition("n2", ("n1", "client-1"))
        errors = await errors_of(cache, 3)
        await trio.sleep(3)
        assert len(errors) == 3
        for error in errors:
            assert {"n2", "n3"} <= set(re.findall(r"n\d", str(error)))
            traces.assert_explained(error)


@virtual()
async def test_a_silent_link_and_a_killed_node_are_both_named(traces):
    async with traces.cluster() as cluster, warm_client(cluster) as cache:
        cluster.network.faults.partition("n1", "n2")
        await trio.sleep(4)
        cluster.kill("n3")
        (error,) = await errors_of(cache, 1)
        await trio.sleep(3)
        assert re.search(r"\(unreachable: n[12], n3\)", str(error))
        traces.assert_explained(error)
        story = traces.show("--story")
        assert re.search(r"n1 +failure_detector +needs other nodes to reach n2", story)
        assert "cannot reach n3" in story
        assert "hears that" not in story  # it is no news that they miss a killed node


@virtual()
async def test_a_write_that_waits_for_its_killed_coordinator_names_that_node(traces):
    async with traces.cluster(**QUIET) as cluster, warm_client(cluster) as cache:
        cluster.network.faults.delay("n*", "client-1", 0.005, 0.005)

        async def increment():
            with pytest.raises(Timeout) as raised:
                await cache.incr("count", ttl=None, timeout=2)
            await trio.sleep(10)
            row = traces.failed()[raised.value.chain]
            assert row["cause"] == "no_answer"
            assert "the connection was lost" in row["why"]

        async with trio.open_nursery() as nursery:
            nursery.start_soon(increment)
            await trio.sleep(0.001)
            cluster.kill("n1")
            cluster.kill("n2")


@BOTH_PATHS
@virtual()
async def test_full_memory_is_the_reason_and_a_part_of_the_story(traces, direct):
    async with (
        traces.cluster(eviction="none", **SMALL, **QUIET) as cluster,
        warm_client(cluster, direct=direct) as cache,
    ):
        errors = await errors_of(cache, 45, bytes(25_000), pause_s=0.01)
        await trio.sleep(3)
        assert "--eviction" in str(errors[-1])
        traces.assert_explained(errors[-1])
        assert traces.failed()[errors[-1].chain]["why"] == str(errors[-1])  # no stall is blamed
        refused = sum(
            cluster[n].total("hypercache_dist_full_refusals_total") for n in cluster.names
        )
        assert re.search(
            f"refuses writes, as its memory is full: {refused:,.0f}[ ;].*records take",
            traces.show("--story"),
        )


@virtual()
async def test_evictions_are_a_part_of_the_story(traces):
    async with traces.cluster(eviction="lfu", **SMALL, **QUIET) as cluster:
        async with warm_client(cluster) as cache:
            assert not await errors_of(cache, 50, bytes(25_000), pause_s=0.01)
        await trio.sleep(3)
        evicted = sum(
            cluster[name].total("hypercache_dist_evicted_total") for name in cluster.names
        )
        assert re.search(
            f"evicts records, as its memory is full: {evicted:,.0f}[ ;].*records take",
            traces.show("--story"),
        )


@virtual()
async def test_a_client_that_is_cut_from_two_nodes_goes_on_with_the_third(traces):
    async with traces.cluster(**QUIET) as cluster, warm_client(cluster, direct=False) as cache:
        cluster.network.faults.partition("client-1", ("n1", "n2"))
        (error,) = await errors_of(cache, 20)  # a write that was sent cannot go to another node
        assert type(error) is Timeout
        traces.assert_explained(error)
        cluster.network.faults.clear()
        await trio.sleep(10)
        lines = traces.show("--story", "--node", "n3", "--actor", "front_door").splitlines()[2:]
        assert sorted(line.partition("front_door")[2].strip() for line in lines) == [
            "hears that clients cannot reach n1 from client-1",
            "hears that clients cannot reach n2 from client-1",
            "hears that clients reach n1 again from client-1",
            "hears that clients reach n2 again from client-1",
            f"sees calls fail: 1 (from client-1: {error})",
        ]


@pytest.mark.parametrize("wait_s", [0, 3])
@virtual()
async def test_calls_soon_fail_at_once_if_the_third_node_misses_both_others_too(wait_s):
    async with memory_cluster() as cluster, warm_client(cluster, direct=False) as cache:
        cluster.network.faults.partition(("n1", "n2"), ("n3", "client-1"))
        await trio.sleep(wait_s)
        began = trio.current_time()
        errors = await errors_of(cache, 10, pause_s=0)
        assert len(errors) == 10
        assert type(errors[-1]) is Unavailable
        assert trio.current_time() - began < 2.5


@BOTH_PATHS
@pytest.mark.parametrize(("timeout_s", "waits_max"), [(0.5, 3), (0.7, 2), (1, 2)])
@pytest.mark.parametrize("batch_count", [0, 1])
@virtual()
async def test_only_the_first_writes_wait_if_only_a_degraded_node_answers(
    direct, timeout_s, waits_max, batch_count
):
    """Writes wait until the other nodes are silent, after 1 s, and once for the degraded node."""
    async with memory_cluster() as cluster, warm_client(cluster, direct=direct) as cache:
        for _ in range(batch_count):  # this changes which node a held write moves to
            await cache.get_many(["a", "b"])
        cluster.network.faults.partition(("n1", "n2"), ("n3", "client-1"))
        await trio.sleep(3)
        for number in range(waits_max):
            with pytest.raises((Timeout, Unavailable)):
                await cache.set(f"k{number}", 1, ttl=None, timeout=timeout_s)
        with trio.fail_after(0.3):
            for number in range(waits_max, 8):
                with pytest.raises(Unavailable):
                    await cache.set(f"k{number}", 1, ttl=None, timeout=timeout_s)


@virtual()
async def test_a_call_that_fails_in_an_idle_client_is_listed_soon(traces, monkeypatch):
    monkeypatch.setitem(ClientCore.__init__.__kwdefaults__, "in_flight_max", 0)
    async with traces.cluster(**QUIET) as cluster, cluster.client() as cache:
        await trio.sleep(1)
        with pytest.raises(Overloaded) as failure:
            await cache.get("a")
        await trio.sleep(2)
        traces.assert_explained(failure.value)


@pytest.mark.parametrize("node_limit", [10, 200])
@virtual()
async def test_each_call_of_a_flood_is_listed_or_counted(traces, monkeypatch, node_limit):
    monkeypatch.setattr(call_reports, "PER_SECOND_MAX", node_limit)
    count = OTHERS_MAX + 30
    async with traces.cluster(**QUIET) as cluster, warm_client(cluster) as cache:
        await cache.set("a", "text")
        for _ in range(count):
            with suppress(WrongValue):
                await cache.incr("a")
            await trio.sleep(0.01)
        await trio.sleep(4)
        listed = [row for row in traces.failed().values() if row["caller"].startswith("client")]
        (counted,) = re.findall(r"failed at once: (\d+) more were only counted", traces.warnings)
        assert len(listed) + int(counted) == count
        assert f"leaves out failed calls, as there are too many: {counted}" in traces.show(
            "--story"
        )
        traces.show("--failed", "3")
        assert "earlier failed calls are not shown" in traces.warnings


@virtual()
async def test_the_node_gives_the_reason_for_a_client_that_reports_none(traces, monkeypatch):
    monkeypatch.setattr(
        "cluster.client.machine.call_log.reason_for_trace", lambda _: ""
    )  # as 0.4.0
    async with traces.cluster(**QUIET) as cluster, warm_client(cluster, direct=False) as cache:
        cluster.kill("n2")
        cluster.kill("n3")
        await trio.sleep(1)
        (error,) = await errors_of(cache, 1)
        await trio.sleep(3)
        traces.assert_explained(error)
        assert (await cluster.ask("n1", "sequence", chain=f"{error.chain:#x}"))["why"] == str(error)
