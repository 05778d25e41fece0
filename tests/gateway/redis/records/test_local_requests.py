"""Plain reads and writes, which the node of a Redis client coordinates itself."""

import trio
import trio.lowlevel

from actors import ActorSystem, Behaviour, ChildSpec, SupervisorSpec
from actors.testing import virtual
from cluster.core.messages.operations import Failure, FailureCode, ReadReply
from cluster.core.storage.record import value_of
from cluster.core.values import Level
from cluster.errors import Timeout
from cluster.gateway.redis.records.local_requests import ELSEWHERE, LEFT_OUT
from tests.cluster.kit.memory_cluster import generator, memory_cluster
from tests.gateway.redis.ports import requests_at
from tests.gateway.redis.talk import local_requests, requests_to, services_on, talker


@virtual()
async def test_commands_of_both_kinds_share_a_pipeline_and_the_store():
    async with (
        memory_cluster(3) as cluster,
        cluster.client() as own,
        cluster.client() as cache,
        local_requests(cluster) as local,
    ):
        say = await talker(services_on(cluster, own, local=local))
        await cache.set("text", "é")
        words = [b"SET a 1", b"GET text", b"INCR n", b"SET b 2 EX 9", b"GET a", b"MGET a b n"]
        answers = await say.many(*(line.split() for line in words))
        assert answers == ["OK", "é".encode(), 1, "OK", b"1", [b"1", b"2", b"1"]]
        assert [await cache.get("a"), await cache.get("b")] == [b"1", b"2"]
        assert await say("TTL b") == 9
        assert [await say("FLUSHDB"), await cache.get("a"), await say("SET a 3 NX")] == [
            "OK", None, "OK",
        ]  # fmt: skip


@virtual()
async def test_commands_of_many_clients_leave_together():
    async with (
        memory_cluster(3) as cluster,
        cluster.client() as own,
        local_requests(cluster) as local,
    ):
        services = services_on(cluster, own, local=local)
        clients = [await talker(services, number) for number in range(1, 51)]
        before = await requests_at(cluster, "n1")

        async def use(number, say):
            assert await say(f"SET own:{number} {number}") == "OK"
            assert await say(f"GET own:{number}") == b"%d" % number

        async with trio.open_nursery() as nursery:
            for number, say in enumerate(clients):
                nursery.start_soon(use, number, say)
        assert await requests_at(cluster, "n1") - before <= 10


@virtual()
async def test_a_partitioned_node_passes_requests_to_another_coordinator():
    async with (
        memory_cluster(3) as cluster,
        cluster.client("n2", "n3") as own,
        local_requests(cluster) as local,
    ):
        say = await talker(services_on(cluster, own, local=local))
        assert await say("SET k 1") == "OK"
        hosts = [cluster.lives[name].host for name in cluster.names]
        faults = cluster.network.faults.partition(hosts[0], hosts[1:])
        await trio.sleep(10)  # until it knows
        assert await local.read([b"k"], Level.QUORUM).wait() == [ELSEWHERE]
        assert [await say("GET k"), await say("SET k 2"), await say("GET k")] == [b"1", "OK", b"2"]
        for fault in faults:
            fault.stop()


@virtual()
async def test_a_node_that_stops_coordinates_nothing_more():
    async with (
        memory_cluster(3) as cluster,
        cluster.only("n2") as own,
        local_requests(cluster) as local,
    ):
        say = await talker(services_on(cluster, own, local=local))
        before = await requests_at(cluster, "n1")
        local.is_closed = True
        assert [await say("SET k 1"), await say("GET k")] == ["OK", b"1"]
        assert await requests_at(cluster, "n1") == before


@virtual()
async def test_lost_replies_end_the_calls_that_wait_for_them():
    async with memory_cluster(3) as cluster, local_requests(cluster) as local:
        call = local.write([b"k"], [b"\x011"], 0, Level.QUORUM)
        local.lose()
        (outcome,) = await call.wait()
        assert isinstance(outcome, Timeout)


class Mute(Behaviour):
    """A replicator that answers nothing."""

    def receive(self, _, message):
        pass


@virtual()
async def test_a_call_without_a_reply_ends_after_its_deadline():
    system = ActorSystem(
        "mute", SupervisorSpec("", (ChildSpec("replicator", Mute),)), rng=generator(1)
    )
    local = requests_to(system.ref("/mute/replicator"))
    async with trio.open_nursery() as nursery:
        await nursery.start(system.run)
        nursery.start_soon(local.run, system.ref("/mute/replicator"))
        await trio.sleep(1)
        (outcome,) = await local.read([b"k"], Level.QUORUM).wait()
        assert isinstance(outcome, Timeout)
        assert 6 <= trio.current_time() <= 8
        assert not local._open
        nursery.cancel_scope.cancel()


@virtual()
async def test_values_of_a_key_that_others_write_are_stored_by_its_coordinator():
    async with (
        memory_cluster(3) as cluster,
        cluster.only("n2") as own,
        local_requests(cluster) as local,
    ):
        say = await talker(services_on(cluster, own, local=local))
        assert (await cluster.ask("n1", "ring", key="n"))["owners"][0] != "n1"
        assert await say("SET n 1") == "OK"
        local._note_contended([b"n"], [0])
        before = await requests_at(cluster, "n1")
        assert [await say("SET n 5"), await say("INCR n")] == ["OK", 6]
        answers = await say.many([b"SET", b"n", b"7"], [b"GET", b"n"])
        assert answers == ["OK", b"7"]
        assert await requests_at(cluster, "n1") == before
        await trio.sleep(61)
        assert not local.is_contended(b"n")


@virtual()
async def test_keys_that_redis_clients_use_most_are_known():
    async with (
        memory_cluster(3) as cluster,
        cluster.client() as own,
        local_requests(cluster) as local,
    ):
        say = await talker(services_on(cluster, own, local=local))
        for _ in range(200):
            await say("GET hot")
        (most, *_) = (await cluster["n1"].node.control.answer("hot_keys", {}, 5.0))["keys"]
        assert most["key"] == "hot"
        assert most["reads_per_s"] > 5


@virtual()
async def test_commands_on_thousands_of_keys_let_others_run_in_between():
    async with (
        memory_cluster(1) as cluster,
        cluster.client() as own,
        local_requests(cluster) as local,
    ):
        say = await talker(services_on(cluster, own, local=local))
        words = [b"%d" % number for number in range(10_000)]
        before, turns = await requests_at(cluster, "n1"), 0

        async def take_turns():
            nonlocal turns
            while True:
                await trio.lowlevel.checkpoint()
                turns += 1

        async with trio.open_nursery() as nursery:
            nursery.start_soon(take_turns)
            assert await say("MSET", *words) == "OK"
            assert turns > 5
            assert await requests_at(cluster, "n1") - before <= 10
            nursery.cancel_scope.cancel()
        before = await requests_at(cluster, "n1")
        assert await say("FLUSHDB") == "OK"
        assert await requests_at(cluster, "n1") - before <= 30
        assert [await say("DBSIZE"), await say("SET 7 8 NX"), await say("INCR 7")] == [0, "OK", 9]


@virtual()
async def test_a_reply_leaves_out_large_records_not_small_ones():
    async with (
        memory_cluster(3) as cluster,
        cluster.client("n2") as own,
        local_requests(cluster) as local,
    ):
        services = services_on(cluster, own, local=local)
        say, names = await talker(services), [b"%d" % number for number in range(9)]
        for name in names:
            await say("SET", name, bytes(700_000))
        await say("SET small 1")
        before = await requests_at(cluster, "n2")
        first = local.read([b"small"], Level.QUORUM)  # the others wait for its reply
        calls = [local.read(names, Level.QUORUM), local.read([b"small"], Level.QUORUM)]
        assert len(*await first.wait()) == len(*await calls[1].wait()) == 18
        assert (await calls[0].wait()).count(LEFT_OUT) == 7
        records = await services.store.records(names, calls[0])
        assert [len(record) for record in records] == [700_017] * 9
        assert await requests_at(cluster, "n2") == before, "this node reads the rest, too"


@virtual()
async def test_only_the_values_without_room_are_refused():
    options = {"memory_max_bytes": 1_000_000, "value_max_bytes": 60_000, "eviction": "none"}
    async with (
        memory_cluster(3, **options) as cluster,
        cluster.client() as own,
        local_requests(cluster) as local,
    ):
        services = services_on(cluster, own, local=local)
        one, other = await talker(services), await talker(services, 2)
        large = bytes(50_000)
        answers = await one.many(*([b"SET", b"%d" % number, large] for number in range(25)))
        assert answers[0] == "OK"
        assert answers[-1].startswith("OOM ")
        answers = await one.many([b"SET", b"a", b"1"], [b"SET", b"b", large], [b"SET", b"c", b"1"])
        assert [answer[:3] for answer in answers] == ["OK", "OOM", "OK"]
        found = {}

        async def store(say, size):
            found[size] = await say("SET", b"of %d" % size, bytes(size))

        async with trio.open_nursery() as nursery:
            call = local.read([b"0"], Level.QUORUM)  # while it is under way, the others gather
            nursery.start_soon(store, one, 10)
            nursery.start_soon(store, other, 50_000)
            await call.wait()
        assert found[10] == "OK"
        assert found[50_000].startswith("-OOM ")


class Replicator:
    """Takes requests; the test itself answers them."""

    def __init__(self):
        self.requests = []

    def hand_over(self, batch):
        self.requests += batch.requests
        return True

    def tell_control(self, _):
        pass


@virtual()
async def test_keys_left_out_of_a_full_reply_are_read_with_the_same_deadline():
    replicator, keys = Replicator(), (b"a", b"b")
    full = [Failure(1, FailureCode.OVERLOADED, "the reply is full")]
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        local = requests_to(replicator)
        store = services_on(cluster, cache, local=local).store
        await cache.set("b", b"1")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(local.run, "port")
            await trio.sleep(0.1)
            nursery.start_soon(store.records, keys, store.begin_read(keys))
            await trio.sleep(3)
            local.take([ReadReply(1, [None, None], full, 3, 2)])
            await trio.sleep(0.1)
            whole, rest = replicator.requests
            assert (rest.keys, rest.deadline) == ([b"b"], whole.deadline)
            local.take([ReadReply(2, [None], [], 3, 2)])
            begun = store.begin_read(keys)
            nursery.cancel_scope.cancel()
        local.take([ReadReply(3, [None, None], full, 3, 2)])  # the port has ended
        _, record = await store.records(keys, begun)
        assert value_of(record) == b"1", "another node was asked"
