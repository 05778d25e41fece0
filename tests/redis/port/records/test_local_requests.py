"""Plain reads and writes, which the node of a Redis client coordinates itself."""

from copy import copy

import pytest
import trio
import trio.lowlevel

from actors import ActorSystem, Behaviour, ChildSpec, SupervisorSpec
from actors.testing import virtual
from cluster.core.messages.operations import Failure, FailureCode, Read, ReadReply, Write
from cluster.core.storage.record import value_of
from cluster.core.types import Level
from cluster.errors import Effect, Timeout
from cluster.redis.port.records.local_requests import ELSEWHERE, LEFT_OUT, LocalCall
from cluster.services.messages.replicator import ClientGone
from tests.cluster.kit.memory_cluster import generator
from tests.redis.port.ports import requests_at
from tests.redis.port.talk import redis_cluster, requests_to, services_of, talker


def read(local, keys):
    return local.begin(LocalCall(Read, Level.QUORUM, keys))


@pytest.mark.slow
@virtual()
async def test_commands_of_both_kinds_share_a_pipeline_and_the_store():
    async with redis_cluster(3) as cluster, cluster.client() as cache:
        say = await talker(cluster)
        await cache.set("text", "é")
        words = [b"SET a 1", b"GET text", b"INCR n", b"SET b 2 EX 9", b"GET a", b"MGET a b n"]
        answers = await say.many(*(line.split() for line in words))
        assert answers == ["OK", "é".encode(), 1, "OK", b"1", [b"1", b"2", b"1"]]
        assert [await cache.get("a"), await cache.get("b")] == [b"1", b"2"]
        assert await say("TTL b") == 9
        assert [await say("FLUSHDB"), await cache.get("a"), await say("SET a 3 NX")] == [
            "OK", None, "OK",
        ]  # fmt: skip


@pytest.mark.slow
@virtual()
async def test_commands_of_many_clients_leave_together():
    async with redis_cluster(3) as cluster:
        clients = [await talker(cluster) for _ in range(50)]
        before = await requests_at(cluster, "n1")

        async def use(number, say):
            assert await say(f"SET own:{number} {number}") == "OK"
            assert await say(f"GET own:{number}") == b"%d" % number

        async with trio.open_nursery() as nursery:
            for number, say in enumerate(clients):
                nursery.start_soon(use, number, say)
        assert await requests_at(cluster, "n1") - before <= 10


@pytest.mark.slow
@virtual()
async def test_a_node_that_cannot_coordinate_passes_requests_to_another_one():
    async with redis_cluster(3) as cluster:
        local = services_of(cluster).store.local
        say = await talker(cluster)
        assert await say("SET k 1") == "OK"
        settings = cluster["n1"].node._replicator.replica_reader._coordinator.settings
        object.__setattr__(settings, "clock_doubt", lambda: "its clock is wrong")
        assert await read(local, [b"k"]).wait() == [ELSEWHERE]
        assert [await say("GET k"), await say("SET k 2"), await say("GET k")] == [b"1", "OK", b"2"]


@pytest.mark.slow
@virtual()
async def test_lost_replies_end_the_calls_that_wait_for_them():
    async with redis_cluster(3) as cluster:
        local = services_of(cluster).store.local
        call = local.begin(LocalCall(Write, Level.QUORUM, [b"k"], [b"\x011"]))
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
        (outcome,) = await read(local, [b"k"]).wait()
        assert isinstance(outcome, Timeout)
        assert 6 <= trio.current_time() <= 8
        assert not local._open
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@virtual()
async def test_values_of_a_key_that_others_write_are_stored_by_its_coordinator():
    async with redis_cluster(3) as cluster:
        local = services_of(cluster).store.local
        say = await talker(cluster)
        assert (await cluster.ask("n1", "ring", key="n"))["owners"][0] != "n1"
        assert await say("SET n 1") == "OK"
        local._note_contended([b"n"], places=[0])
        before = await requests_at(cluster, "n1")
        assert [await say("SET n 5"), await say("INCR n")] == ["OK", 6]
        answers = await say.many([b"SET", b"n", b"7"], [b"GET", b"n"])
        assert answers == ["OK", b"7"]
        assert await requests_at(cluster, "n1") == before
        await trio.sleep(61)
        assert not local.is_contended(b"n")


@pytest.mark.slow
@virtual()
async def test_keys_that_redis_clients_use_most_are_known():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        for _ in range(200):
            await say("GET hot")
        (most, *_) = (await cluster["n1"].node.control.answer("hot_keys", {}, 5.0))["keys"]
        assert most["key"] == "hot"
        assert most["reads_per_s"] > 5


@pytest.mark.slow
@virtual()
async def test_commands_on_thousands_of_keys_let_others_run_in_between():
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        words = [b"%d" % number for number in range(10_000)]
        before, turns = await requests_at(cluster, "n1"), 0

        async def take_turns():
            nonlocal turns
            while True:
                await trio.lowlevel.checkpoint()
                turns += 1

        async with trio.open_nursery() as nursery:
            nursery.start_soon(take_turns)
            await say.connection.take([[b"MSET", *words]])  # no time passes meanwhile
            assert turns > 5
            assert await requests_at(cluster, "n1") - before <= 10
            nursery.cancel_scope.cancel()
        assert await say.receive() == "OK"
        before = await requests_at(cluster, "n1")
        assert await say("FLUSHDB") == "OK"
        assert await requests_at(cluster, "n1") - before <= 30
        assert [await say("DBSIZE"), await say("SET 7 8 NX"), await say("INCR 7")] == [0, "OK", 9]


@pytest.mark.slow
@virtual()
async def test_a_reply_leaves_out_large_records_not_small_ones():
    header_bytes = 17  # of a record: its stamp and its flags
    async with redis_cluster(3) as cluster:
        local = services_of(cluster).store.local
        services = services_of(cluster)
        say, names = await talker(cluster), [b"%d" % number for number in range(9)]
        for name in names:
            await say("SET", name, bytes(700_000))
        await say("SET small 1")
        before = await requests_at(cluster, "n2")
        first = read(local, [b"small"])  # the others wait for its reply
        large, small = read(local, names), read(local, [b"small"])
        assert len(*await first.wait()) == len(*await small.wait()) == header_bytes + 1
        assert (await large.wait()).count(LEFT_OUT) == 7
        records = await services.store.finish(large)
        assert [len(record) for record in records] == [header_bytes + 700_000] * 9
        assert await requests_at(cluster, "n2") == before, "this node reads the rest, too"


@pytest.mark.slow
@virtual()
async def test_only_the_values_without_room_are_refused():
    options = {"memory_max_bytes": 1_000_000, "value_max_bytes": 60_000, "eviction": "none"}
    async with redis_cluster(3, **options) as cluster:
        local = services_of(cluster).store.local
        one, other = await talker(cluster), await talker(cluster)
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
            call = read(local, [b"0"])  # while it is under way, the others gather
            nursery.start_soon(store, one, 10)
            nursery.start_soon(store, other, 50_000)
            await call.wait()
        assert found[10] == "OK"
        assert found[50_000].startswith("-OOM ")


class Replicator:
    """Takes requests; the test itself answers them."""

    def __init__(self):
        self.requests = []

    def tell(self, message):
        if not isinstance(message, ClientGone):
            self.requests += message.requests
        return True


@pytest.mark.slow
@virtual()
async def test_keys_left_out_of_a_full_reply_are_read_with_the_same_deadline():
    replicator, keys = Replicator(), (b"a", b"b")
    full = [Failure(1, FailureCode.OVERLOADED, "the reply is full")]
    async with redis_cluster(3) as cluster, cluster.client() as cache:
        local = requests_to(replicator)
        store = copy(services_of(cluster).store)
        store.local = local
        await cache.set("b", b"1")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(local.run, "port")
            await trio.sleep(0.1)
            nursery.start_soon(store.finish, store.begin_read(keys))
            await trio.sleep(3)
            local.take([ReadReply(1, [None, None], failures=full, asked=3, answered=2)])
            await trio.sleep(0.1)
            whole, rest = replicator.requests
            assert (rest.keys, rest.deadline) == ([b"b"], whole.deadline)
            local.take([ReadReply(2, [None], failures=[], asked=3, answered=2)])
            begun = store.begin_read(keys)
            nursery.cancel_scope.cancel()
        local.take(
            [ReadReply(3, [None, None], failures=full, asked=3, answered=2)]
        )  # the port has ended
        _, record = await store.finish(begun)
        assert value_of(record) == b"1", "another node was asked"


@virtual()
async def test_a_write_that_was_read_after_its_deadline_has_no_effect():
    async with redis_cluster(1) as cluster:
        call = LocalCall(Write, Level.QUORUM, [b"k"], [b"\x011"])
        (error,) = await services_of(cluster).store.local.begin_alone(call, deadline=-1.0).wait()
        assert error.effect is Effect.NONE
