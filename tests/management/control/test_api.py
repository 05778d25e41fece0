"""Every control topic, and every refusal, with real actors that give plain answers.

The node is n1 of three. It cannot reach n3, and keeps hints for n2 and n3. `answer` takes a topic,
its arguments, and a timeout in seconds.
"""

import attrs
import pytest
import trio
from loguru import logger

from actors.testing import virtual
from cluster.core.storage import record as records
from cluster.core.storage.clock import stamp
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import COUNTER_BITS
from cluster.errors import InternalError, InvalidKey, InvalidValue, Timeout, Unavailable
from cluster.management.control import record_topics
from cluster.parsing.option_table import release
from cluster.services.messages.peers import UnreachableAddress
from cluster.services.messages.replicator import RecoveryStatus
from cluster.services.messages.ring_keeper import RingStatus
from tests.gateway.kit.fake_node import WALL_MS, fake_node, member, ring_view

STAMP = stamp(WALL_MS << COUNTER_BITS, 9)


def put(node, key, value=b"v", flags=records.BYTES, expiry_ms=0):
    node.world.table.apply(key, records.make(STAMP, bytes([flags]) + value, expiry_ms))


@virtual()
async def test_status():
    async with fake_node() as node:
        put(node, b"k")
        body = await node.control.answer("status", {}, 1)
        assert body["uptime_s"] >= 0
        del body["uptime_s"]
        assert body.pop("options")["--value-max"] == "1024KiB"
        view = node.world.ring.view
        assert body == {
            "node": "n1",
            "boot": 1,
            "actor_problems": [],
            "address": "n1.example:7946",
            "http": "127.0.0.1:8946",
            "resp": "",
            "resp_ordered": "",
            "cluster": "default",
            "release": release(),
            "protocol": 1,
            "ready": True,
            "reason": "",
            "safe_to_restart": False,
            "too_small": False,
            "unsafe_reason": "n3 cannot be reached; it keeps hints for n2, n3",
            "unsafe_lasts": False,
            "needed": {},
            "ending": False,
            "role": "owner",
            "silent": [],
            "plugin_failures": [],
            "ring": {"epoch": 1, "digest": f"{view.digest:016x}", "phase": "stable"},
            "members": 3,
            "members_alive": 2,
            "warming": 0,
            "partitions": 256,
            "replication_factor": 3,
            "partitions_without_quorum": 0,
            "keys": 1,
            "keyspace_events": "",
            "ordered_records": 0,
            "row_bytes": 0,
            "row_bytes_max": 0,
            "is_limited_by_disk": False,
            "protected_bytes_max": 0,
            "largest_state": None,
            "logs": [],
            "memory_size": 0,
            "records": 1,
            "bytes": 7,
            "memory_bytes": 7 + RECORD_OVERHEAD_BYTES,
            "memory_max": 0,
            "tombstone_bytes": 0,
            "protected_bytes": 0,
            "tombstone_bytes_max": 32 << 20,
            "disk": None,
            "loss": None,
            "placement": 1,
            "founds_alone": True,
            "wall_ms": WALL_MS,
            "clock_offset_max_ms": 500,
            "identities": False,
            "open": "",
            "lenient": [],
            "faults": [],
            "recent_faults": [],
            "pauses": [],
            "takeovers": [],
        }


@virtual()
async def test_status_counts_the_keys_that_readers_see():
    async with fake_node() as node:
        put(node, b"there")
        put(node, b"lasting", expiry_ms=WALL_MS + 1)
        put(node, b"deleted", b"", records.TOMBSTONE, WALL_MS)
        put(node, b"expired", b"", records.GONE, WALL_MS - 1)
        body = await node.control.answer("status", {}, 1)
        assert (body["keys"], body["records"]) == (2, 4)


@virtual()
async def test_members():
    async with fake_node() as node:
        node.world.members = (member("n1"),)
        assert await node.control.answer("members", {}, 1) == {
            "members": [
                {
                    "id": "n1",
                    "address": "n1.example:7946",
                    "state": "alive",
                    "incarnation": [5, 0],
                    "zone": "",
                    "weight": 1.0,
                    "warming": 0,
                    "role": "owner",
                }
            ]
        }


@virtual()
async def test_ring():
    async with fake_node() as node:
        body = await node.control.answer("ring", {}, 1)
        assert (body["epoch"], body["phase"], body["change"]) == (1, "stable", None)
        assert "owners" not in body
        assert [each["id"] for each in body["nodes"]] == ["n1", "n2", "n3"]
        assert [each["copies"] for each in body["nodes"]] == [256] * 3
        assert sum(each["primaries"] for each in body["nodes"]) == 256
        assert {each["weight"] for each in body["nodes"]} == {1.0}
        view = node.world.ring.view
        for arguments in ({"key": "user:1"}, {"key_b64": "dXNlcjox"}):
            body = await node.control.answer("ring", arguments, 1)
            assert body["owners"] == list(view.owners_of(b"user:1"))
            assert body["partition"] == view.partition_of(b"user:1")


@virtual()
async def test_no_ring():
    async with fake_node() as node:
        node.world.ring = RingStatus(view=None, expected=3, known=2, conflict="")
        body = await node.control.answer("ring", {"key": "k"}, 1)
        assert body == {
            "epoch": 0,
            "digest": "",
            "phase": "none",
            "nodes": [],
            "change": None,
            "last_change": None,
            "partition": None,
            "owners": [],
        }
        assert "2 members known, 3 expected" in await node.control.readiness(1)
        status = await node.control.answer("status", {}, 1)
        assert status["ready"] is False
        node.world.ring = attrs.evolve(node.world.ring, expected=0, obstacle="start them again")
        assert "looking for a cluster" in await node.control.readiness(1)
        assert (await node.control.readiness(1)).endswith("; start them again")
        node.world.silent = (UnreachableAddress("typo.example:7946", "no such host", is_seed=True),)
        reason = await node.control.readiness(1)
        assert reason.endswith("; no connection to typo.example:7946: no such host"), (
            "that seed may have a ring"
        )
        [silent] = (await node.control.answer("status", {}, 1))["silent"]
        assert silent == {
            "address": "typo.example:7946",
            "reason": "no such host",
            "seed": True,
            "cause": "other",
        }


@virtual()
async def test_not_ready_for_other_reasons():
    async with fake_node() as node:
        assert await node.control.readiness(1) == ""
        node.world.ring = attrs.evolve(node.world.ring, conflict="two rings of epoch 1")
        assert "two rings of epoch 1" in await node.control.readiness(1)
        assert (await node.control.answer("ring", {}, 1))["conflict"] == "two rings of epoch 1"
        node.world.ring = RingStatus(ring_view("n2", "n3"), 3, 3, "")
        assert await node.control.readiness(1) == "", "it coordinates"
        assert (await node.control.answer("status", {}, 1))["role"] == "coordinator"


@virtual()
async def test_a_node_that_needs_all_others_to_recover_names_those_that_are_away():
    """That is so after all members have restarted."""
    async with fake_node() as node:
        node.world.recovery = RecoveryStatus(9, 256, {})
        node.world.silent = (UnreachableAddress("n3:7946", "no such host", is_seed=False),)
        assert await node.control.readiness(1) == "recovering 9 of 256 partitions"
        node.world.ring = attrs.evolve(node.world.ring, confirmed=False)
        assert await node.control.readiness(1) == (
            "recovering 9 of 256 partitions; no connection to n3:7946: no such host"
        )


@virtual()
async def test_a_node_that_stops_is_not_ready():
    async with fake_node() as node:
        node.control.events.end()
        assert "is stopping" in await node.control.readiness(1)
        assert (await node.control.answer("status", {}, 1))["ready"] is False


@virtual()
async def test_a_node_that_is_needed_ends_by_force_only():
    async with fake_node() as node:
        with pytest.raises(Unavailable, match="n1 is needed: n3 cannot be reached; it keeps"):
            await node.control.answer("drain", {}, 1)
        assert not node.world.drained.is_set()
        for _ in range(2):
            answer = await node.control.answer("drain", {"force": True}, 1)
            assert answer == {"node": "n1", "ending": True}
            assert node.world.drained.is_set()
        assert (await node.control.answer("status", {}, 1))["ending"]


@virtual()
async def test_record():
    async with fake_node() as node:
        put(node, b"k", b"\xff", expiry_ms=WALL_MS + 1)
        assert await node.control.answer("record", {"key": "k"}, 1) == {
            "value": {"b64": "/w=="},
            "encoding": "bytes",
            "stamp": f"{WALL_MS << COUNTER_BITS:016x}-{9:016x}",
            "expires_at_ms": WALL_MS + 1,
        }
        node.world.wall_ms = WALL_MS + 2
        assert await node.control.answer("record", {"key": "k"}, 1) is None
        assert await node.control.answer("record", {"key": "absent"}, 1) is None
        node.world.table.apply(b"deleted", records.tombstone(STAMP))
        assert await node.control.answer("record", {"key": "deleted"}, 1) is None


@virtual()
async def test_keys_are_paged():
    async with fake_node() as node:
        wanted = {f"k{number}" for number in range(25)}
        for key in wanted:
            put(node, key.encode())
        found, cursor, pages = [], "", 0
        while cursor is not None:
            body = await node.control.answer("keys", {"cursor": cursor, "limit": 10}, 1)
            assert len(body["keys"]) <= 10
            found += body["keys"]
            cursor, pages = body["cursor"], pages + 1
        assert sorted(found) == sorted(wanted)
        assert pages >= 3


@virtual()
async def test_keys_by_prefix_and_pattern():
    async with fake_node() as node:
        for key in (b"user:1", b"user:22", b"job:1", b"\xff\x00:1"):
            put(node, key)

        async def keys(**arguments):
            body = await node.control.answer("keys", arguments, 1)
            assert body["cursor"] is None
            return sorted(map(str, body["keys"]))

        assert await keys(prefix="user:") == ["user:1", "user:22"]
        assert await keys(match="*:1", prefix="user:") == ["user:1"]
        assert await keys(match="user:??") == ["user:22"]
        assert await keys(match="???1") == ["{'b64': '/wA6MQ=='}"]
        assert await keys(prefix_b64="/w==") == ["{'b64': '/wA6MQ=='}"]
        assert await keys(limit="2", prefix="nothing") == []


@virtual()
async def test_a_rare_pattern_does_not_scan_without_end(monkeypatch):
    monkeypatch.setattr(record_topics, "SLICE_KEYS", 4)
    async with fake_node() as node:
        for number in range(300):
            put(node, f"k{number}".encode())
        body = await node.control.answer("keys", {"match": "[a-j]*", "limit": 1}, 1)
        assert body["keys"] == []
        assert body["cursor"]


@virtual()
async def test_a_rare_key_is_found_with_few_pages_however_few_keys_they_may_have():
    async with fake_node() as node:
        for number in range(900):
            put(node, f"user:{number}".encode())
        wanted, found, cursor, pages = {"s", "sea", "sun"}, [], "", 0
        for name in wanted:
            put(node, name.encode())
        while cursor is not None:
            asked = {"match": "s*", "limit": 1, "cursor": cursor}
            body = await node.control.answer("keys", asked, 1)
            found += body["keys"]
            cursor, pages = body["cursor"], pages + 1
        assert sorted(found) == sorted(wanted)
        assert pages <= 4


@virtual()
async def test_a_slow_search_ends_with_a_cursor(monkeypatch):
    monkeypatch.setattr(record_topics, "SEARCH_SHARE", 0)
    async with fake_node() as node:
        names = [f"k{number}" for number in range(100)]
        for name in names:
            put(node, name.encode())
        found, cursor, pages = [], "", 0
        while cursor is not None:
            body = await node.control.answer("keys", {"match": "k*", "cursor": cursor}, 1)
            found += body["keys"]
            cursor, pages = body["cursor"], pages + 1
        assert sorted(found) == sorted(names)
        assert pages >= 100 / record_topics.KEYS_AT_ONCE


@virtual()
async def test_stats_and_latency():
    async with fake_node() as node:
        assert await node.control.answer("latency", {}, 1) == {}
        family = node.registry.histogram("hypercache_dist_operation_seconds", "Time.", ("op", "x"))
        family.labels("get", "a").observe(0.001)
        family.labels("get", "b").observe(0.002)
        body = await node.control.answer("latency", {}, 1)
        assert set(body) == {"get"}
        assert sum(body["get"]["counts"]) == 2
        assert len(body["get"]["bounds_s"]) == len(body["get"]["counts"]) - 1
        assert 0 < body["get"]["p50_s"] <= body["get"]["p95_s"] <= body["get"]["p99_s"] < 0.003
        stats = await node.control.answer("stats", {}, 1)
        assert "hypercache_dist_operation_seconds" in stats["metrics"]
        assert stats["replicator"]["requests"] == 3


@virtual()
async def test_hints():
    async with fake_node() as node:
        held = {"total": 3, "bytes": 700, "oldest_age_s": 1.5, "targets": {"n2": 1, "n3": 2}}
        assert await node.control.answer("hints", {}, 1) == held
        assert await node.control.answer("hints_drained", {}, 1)
        assert await node.control.answer("hints_drained", {"node": "n3"}, 1)
        assert node.world.waited_for == [None, "n3"]


@virtual()
async def test_config_actors_and_trace():
    async with fake_node() as node:
        assert await node.control.answer("config", {}, 1) == node.config.as_json()
        body = await node.control.answer("actors", {}, 1)
        paths = [each["path"] for each in body["children"]]
        assert paths[:4] == ["/n1/ring_keeper", "/n1/peers", "/n1/replicator", "/n1/hint_queue"]
        assert body["children"][0]["state"] == "running"
        node.system.ref("peers").tell("wrong", chain=0xABC)
        await trio.sleep(0.1)
        body = await node.control.answer("trace", {"chain": "0xabc"}, 1)
        assert body["chain"] == "abc"
        assert {each["chain_id"] for each in body["records"]} == {"abc"}
        assert body["records"][0]["kind"] == "send"


@pytest.mark.parametrize(
    ("topic", "arguments", "error", "part"),
    [
        ("nonsense", {}, InvalidValue, "known: status, members"),
        ("status", {"key": "k"}, InvalidValue, "unknown argument 'key'; known: partial"),
        ("ring", {"key": ""}, InvalidKey, "empty"),
        ("ring", {"key": "k" * 1025}, InvalidKey, "1,025"),
        ("ring", {"key": 5}, InvalidValue, "key must be a string"),
        ("ring", {"key": "k", "key_b64": "aw=="}, InvalidValue, "not both"),
        ("record", {}, InvalidKey, "needs key="),
        ("record", {"key_b64": "?"}, InvalidValue, "not valid base64"),
        ("keys", {"limit": 0}, InvalidValue, "1 to 5000"),
        ("keys", {"limit": 5001}, InvalidValue, "1 to 5000"),
        ("keys", {"limit": "many"}, InvalidValue, "1 to 5000"),
        ("keys", {"limit": True}, InvalidValue, "1 to 5000"),
        ("keys", {"cursor": "zz.zz"}, InvalidValue, "cursor"),
        ("keys", {"cursor": "1" * 5000 + "/"}, InvalidValue, "invalid page cursor"),
        ("keys", {"cursor": "1" * 5000 + ".6b"}, InvalidValue, "cursor"),
        ("keys", {"limit": "1" * 5000}, InvalidValue, "1 to 5000"),
        ("keys", {"prefix": "x" * 9000}, InvalidValue, "8192"),
        ("trace", {}, InvalidValue, "hexadecimal"),
        ("trace", {"chain": "xyz"}, InvalidValue, "hexadecimal"),
    ],
)
@virtual()
async def test_refusals(topic, arguments, error, part):
    async with fake_node() as node:
        with pytest.raises(error) as caught:
            await node.control.answer(topic, arguments, 1)
        assert part in str(caught.value)


@virtual()
async def test_an_actor_that_does_not_answer_is_a_timeout():
    async with fake_node() as node:
        node.world.mute = True
        with pytest.raises(Timeout):
            await node.control.answer("ring", {}, 0.05)


@virtual()
async def test_an_actor_that_crashes_is_an_internal_error():
    async with fake_node() as node:
        node.world.broken = True
        with pytest.raises(InternalError, match="planted"):
            await node.control.answer("ring", {}, 1)
        node.world.broken = False
        assert await node.control.readiness(1) == ""


@virtual()
async def test_a_topic_that_fails_is_answered_and_logged_once():
    lines = []
    handler = logger.add(lines.append, format="{level} {message}")
    try:
        async with fake_node() as node:
            node.world.members = None  # the topic raises a TypeError
            principal = await node.control.access_control.principal_of("", (), "10.0.0.9:1")
            for _ in range(5):
                with pytest.raises(InternalError, match="see the node's log for details"):
                    await node.control.answer_to(principal, "members", {}, 1)
    finally:
        logger.remove(handler)
    [line] = lines
    assert line.startswith("ERROR the control topic members failed")
    assert "TypeError" in line
