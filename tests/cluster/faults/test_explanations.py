"""Slow calls keep their explanation after the rings have moved on, and errors name owners."""

import errno
import re

import pytest
import trio

from actors.testing import virtual
from cluster.client.machine.call_log import CallLog
from cluster.core.telemetry.calls import Call
from cluster.errors import Timeout, Unavailable
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster


@pytest.fixture(autouse=True)
def short_memory(monkeypatch):
    monkeypatch.setattr("cluster.assembly.node.TRACE_RECORDS", 20)
    monkeypatch.setattr("actors._retention.kept.BLOCK_FIELDS", 1)


async def why_later(cluster, cache):
    """Return the explanation of the last call, once later calls have displaced its records."""
    chain = cache.last_chain
    await trio.sleep(2)
    for _ in range(40):
        await cache.get("good", consistency="ALL")
    assert not any(cluster[name].node.system.trace.chain(chain) for name in cluster.names)
    return (await cluster.ask("n1", "sequence", chain=str(chain)))["why"]


@pytest.mark.slow
@pytest.mark.parametrize("direct", [True, False])
@virtual()
async def test_a_slow_disk_and_a_large_value_are_named_later(direct):
    async with (
        memory_cluster(data_dir="data", fsync_interval_s=0, **QUIET) as cluster,
        cluster.client(direct=direct) as cache,
    ):
        await trio.sleep(1)
        await cache.get("first")
        for value, words in ((1, "waited"), (bytes(500_000), "carried 0.5 MB and waited")):
            mend = cluster.break_disk("n3", delay_s=0.02, failure=0)
            await cache.set(words, value, consistency="ALL")
            mend()
            assert re.match(rf"{words} \d+ ms for the disk of n3", await why_later(cluster, cache))


@pytest.mark.slow
@pytest.mark.parametrize("coordinator", ["n1", "n3"])
@pytest.mark.parametrize(("delay_s", "failure"), [(0, errno.EIO), (1000, 0), (0.5, 0)])
@virtual()
async def test_a_disk_is_named_whether_or_not_the_wait_ends(coordinator, delay_s, failure):
    async with (
        memory_cluster(data_dir="data", fsync_interval_s=0, **QUIET) as cluster,
        cluster.only(coordinator, direct=False) as cache,
    ):
        await trio.sleep(1)
        mend = cluster.break_disk("n3", delay_s=delay_s, failure=failure)
        await cluster.note("", cache, "set", "cart", "tea", consistency="ALL")
        chain = cache.last_chain
        await trio.sleep(2)
        why = (await cluster.ask("n1", "sequence", chain=str(chain)))["why"]
        mend()
    assert re.search(r"waited \d{3,} ms for the disk of n3", why)


@pytest.mark.slow
@virtual()
async def test_each_listed_request_has_its_explanation_and_its_client():
    async with memory_cluster(**QUIET) as cluster:
        async with cluster.only("n1", direct=False) as cache:
            for number in range(100):
                await cache.set("key", number)
        for row in (await cluster.ask("n1", "slow_requests", limit=5))["requests"]:
            assert row["client"].startswith("client-")
            why = (await cluster.ask("n2", "sequence", chain=row["chain"]))["why"]
            assert re.match(r"waited [\d.]+ ms for n[23]", why)


@pytest.mark.parametrize("is_tick_first", [True, False])
def test_a_late_tick_is_a_stall_of_the_calls_that_were_open(is_tick_first):
    log = CallLog(1)
    before = Call("get", 0.5, 1.0, outcome="ok")
    during = Call("get", 1.0, 3.0, outcome="ok")
    log.ticked(due_at=0.1, now=0.1)
    log.ticked(due_at=0.0, now=0.9)  # asked for at once
    log.end(before)
    steps = [lambda: log.ticked(due_at=1.5, now=3.0), lambda: log.end(during)]
    for step in steps if is_tick_first else reversed(steps):
        step()
    assert before.kept_steps() == []
    # A step is: time, kind, type, node (none), chain (none), seconds.
    assert during.kept_steps() == [(3.0, "note", "Stall", "", 0, 1.5)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "level", "silent"),
    [
        ("get", "ALL", ["n3"]),
        ("delete", "ALL", ["n2"]),
        ("delete", "ALL", ["n3"]),
        ("get", "LINEARIZABLE", ["n2", "n3"]),
    ],
)
@virtual()
async def test_errors_name_the_owners_that_are_silent_or_away(method, level, silent):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=False) as cache:
        await trio.sleep(1)
        names = ", ".join(["n[23]"] * 2 if len(silent) > 1 else silent)
        cluster.network.faults.drop(silent, ("n1", "n2", "n3", "client-1"), 1.0)
        with pytest.raises(Timeout) as failure:
            await getattr(cache, method)("key", consistency=level, timeout=0.5)
        assert all(name in str(failure.value) for name in silent), failure.value
        cluster.network.faults.clear()
        for name in silent:
            cluster.kill(name)
        await trio.sleep(10)
        with pytest.raises(Unavailable, match=rf"unreachable: {names}\)") as failure:
            await getattr(cache, method)("key", consistency=level)
        chain = cache.last_chain
        assert chain == failure.value.chain
        assert type(chain) is type(failure.value.chain) is int  # programs print and store them


@pytest.mark.slow
@virtual()
async def test_a_printed_chain_is_found_even_if_it_looks_hexadecimal():
    async with memory_cluster(**QUIET) as cluster:
        await trio.sleep(1)
        trace = cluster["n2"].node.system.trace
        trace.add("call", "client-1", "get", chain=4_294_967_297, took=0.5, outcome="ok")
        found = await cluster.ask("n1", "sequence", chain="4294967297")
        assert found["chain"] == "100000001", "the same number in hexadecimal"
        assert found["why"].startswith("waited 500 ms")
        unknown = await cluster.ask("n1", "sequence", chain="77")
        assert (unknown["chain"], unknown["why"]) == ("77", "")


@pytest.mark.slow
@pytest.mark.parametrize("timeout_s", [0.02, 0.5])
@pytest.mark.parametrize("method", ["get", "delete"])
@virtual()
async def test_errors_of_the_direct_path_name_the_silent_owner(method, timeout_s):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=True) as cache:
        await trio.sleep(1)
        await cache.get("first")
        cluster.network.faults.drop("n3", ("n1", "n2", "client-1"), 1.0)
        with pytest.raises(
            (Timeout, Unavailable),
            match=r"n3(, which)? (did not answer|did not respond|gave no)",
        ):
            await getattr(cache, method)("key", consistency="ALL", timeout=timeout_s)
