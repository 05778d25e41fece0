"""The topics for people who watch a node, against real actors with plain answers."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.identity.identity import UNRESTRICTED, Identity, Scope
from cluster.core.messages.operations import FailureDetail
from cluster.core.storage import record as records
from cluster.core.storage.clock import stamp
from cluster.core.telemetry.busiest_clients import PERIOD_S
from cluster.core.types import COUNTER_BITS
from cluster.errors import InvalidValue, Timeout
from cluster.gateway.access.permissions import permission_of_topic
from cluster.management.control.forwarding import ROWS, permitted
from cluster.management.control.live_topics import SCRAPED_CLIENTS_MAX, SEARCH_AGE_S
from tests.gateway.kit.fake_node import WALL_MS, fake_node

OWN = Identity("web", frozenset((Scope.READ,)), (b"own:",))


def put(node, key, size):
    record = records.make(
        stamp(WALL_MS << COUNTER_BITS, 9), bytes([records.BYTES]) + bytes(size), 0
    )
    node.world.table.apply(key, record)


@virtual()
async def test_a_report_has_what_the_single_topics_answer():
    async with fake_node() as node:
        node.registry.counter("hypercache_dist_evicted_total", "x").labels().add(3)
        node.registry.counter("hypercache_dist_things_total", "x").labels().add(3)
        body = await node.control.answer("report", {}, 1)
        for topic in ("status", "members", "ring", "hints"):
            assert body[topic] == await node.control.answer(topic, {}, 1)
        names = {"evicted_total", "clock_offset_seconds", "large_write_bytes_per_second"}
        names |= {"client_failures_total", "client_failure_timestamp_seconds"}
        names |= {"backup_max_age_seconds", "backup_timestamp_seconds"}
        assert body["stats"]["metrics"].keys() == {f"hypercache_dist_{name}" for name in names}
        assert body["history"] == {"step_s": 5, "samples": []}


@virtual()
async def test_the_clients_topic_lists_the_connected_clients():
    async with fake_node() as node:
        assert await node.control.answer("clients", {}, 1) == {
            "node": "n1",
            "count": 1,
            "clients": [
                {
                    "address": "10.0.0.7:4711",
                    "identity": "web",
                    "connected_s": 61.2,
                    "in_flight": 2,
                    "name": "",
                    "protocol": "websocket",
                }
            ],
        }


@virtual()
async def test_large_keys_are_found_in_all_partitions():
    async with fake_node() as node:
        for size in range(1, 200):
            put(node, b"k%d" % size, size)
        body = await node.control.answer("large_keys", {"limit": 3}, 1)
        assert [each["key"] for each in body["keys"]] == ["k199", "k198", "k197"]
        assert body["keys"][0]["bytes"] == len(b"k199") + records.HEADER_BYTES + 199
        put(node, b"later", 5000)
        again = await node.control.answer("large_keys", {"limit": 3}, 1)
        assert again == body, "several consoles share a search"
        await trio.sleep(2)
        fresh = await node.control.answer("large_keys", {"limit": 1}, 1)
        assert (fresh["keys"][0]["key"], fresh["age_s"]) == ("later", 0)


@pytest.mark.slow
@virtual()
async def test_a_search_for_large_keys_goes_on_in_the_next_request():
    """Neither request has time for all slices. A size is key, value and a header of 17 bytes."""
    async with fake_node() as node:
        for size in range(10_000):
            put(node, b"k%d" % size, size % 1000)
        put(node, b"largest", 5000)
        node.world.slice_s = 0.3
        with pytest.raises(Timeout, match=r"\d\d % of the keys are searched: ask again"):
            await node.control.answer("large_keys", {}, 1)
        body = await node.control.answer("large_keys", {"limit": 11}, 1.3)
        assert [each["bytes"] for each in body["keys"]] == [5024, *[1021] * 9, 1020]
        assert body["keys"][0]["key"] == "largest"


@pytest.mark.slow
@virtual()
async def test_a_search_for_large_keys_begins_again_if_the_last_request_was_long_ago():
    async with fake_node() as node:
        for size in range(10_000):
            put(node, b"k%d" % size, size % 1000)
        put(node, b"largest", 5000)
        node.world.slice_s = 0.3
        with pytest.raises(Timeout, match="ask again") as caught:
            await node.control.answer("large_keys", {}, 1.7)
        assert caught.value.detail == FailureDetail.UNFINISHED
        deleted = records.tombstone(stamp((WALL_MS + 1) << COUNTER_BITS, 9))
        node.world.table.apply(b"largest", deleted)
        await trio.sleep(SEARCH_AGE_S)
        body = await node.control.answer("large_keys", {"limit": 1}, 10)
        assert body["keys"][0]["bytes"] == 1021, "a value of 999 bytes, and not the deleted one"


@virtual()
async def test_hot_keys_and_slow_requests():
    async with fake_node() as node:
        body = await node.control.answer("hot_keys", {}, 1)
        assert body["keys"] == [
            {"key": "own:k", "reads_per_s": 5.0, "writes_per_s": 1.0},
            {"key": {"b64": "/w=="}, "reads_per_s": 2.0, "writes_per_s": 0.0},
        ]
        body = await node.control.answer("slow_requests", {"limit": 1}, 1)
        assert body["requests"] == [
            {
                "took_s": 0.2,
                "at_ms": WALL_MS,
                "op": "get",
                "level": "QUORUM",
                "outcome": "ok",
                "reason": "",
                "coordinator": "n1",
                "chain": "1f",
                "keys": ["own:k"],
                "key_count": 1,
                "database": None,
                "client": "",
            }
        ]
        with pytest.raises(InvalidValue, match=r"limit .* 1 to 100"):
            await node.control.answer("hot_keys", {"limit": 0}, 1)


@virtual()
async def test_rows_of_other_nodes_are_reduced_to_the_same_keys():
    async with fake_node() as node:
        put(node, b"own:k", 1)
        put(node, b"\xffk", 2)
        for topic in ROWS.keys() - {"queues"}:  # this node has none
            everything = await node.control.answer(topic, {}, 1)
            expected = await node.control.answer(topic, {}, 1, OWN)
            assert expected != everything
            assert permitted(topic, everything, OWN, 1) == expected


@virtual()
async def test_an_identity_sees_its_own_keys_only():
    async with fake_node() as node:
        put(node, b"own:k", 1)
        put(node, b"k", 2)
        for topic in ("hot_keys", "large_keys"):
            body = await node.control.answer(topic, {}, 1, OWN)
            assert [each["key"] for each in body["keys"]] == ["own:k"]
        body = await node.control.answer("slow_requests", {}, 1, OWN)
        assert [each["keys"] for each in body["requests"]] == [["own:k"]]


def scraped(text):
    return [
        line for line in text.splitlines() if line.startswith("hypercache_dist_client_requests")
    ]


@virtual()
async def test_the_busiest_clients_are_named_to_admins_only():
    async with fake_node() as node:
        await trio.sleep(PERIOD_S - trio.current_time() % PERIOD_S)
        busiest = node.control.access_control.busiest_clients
        busiest.add('a"\n\\', 500, trio.current_time())
        for number in range(30):
            busiest.add(f"10.0.0.{number}", 100 - number, trio.current_time())
        body = await node.control.answer("busiest_clients", {"limit": 2}, 1)
        assert body["clients"] == [
            {"client": 'a"\n\\', "requests_per_s": 50.0},
            {"client": "10.0.0.0", "requests_per_s": 10.0},
        ]
        assert permission_of_topic("busiest_clients").scopes == {Scope.ADMIN}
        named = scraped(await node.control.scrape(UNRESTRICTED))
        assert named[0].endswith(r'{client="a\"\n\\"} 50.0')
        ranked = scraped(await node.control.scrape(OWN))
        assert ranked[1].endswith('{client="#2"} 10.0')
        assert len(named) == len(ranked) == SCRAPED_CLIENTS_MAX
        for topic in ("stats", "report"):
            assert "10.0.0." not in str(await node.control.answer(topic, {}, 1, OWN))
        await trio.sleep(2 * PERIOD_S)
        assert scraped(await node.control.scrape(UNRESTRICTED)) == []
