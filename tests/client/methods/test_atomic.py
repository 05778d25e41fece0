"""add, replace, delete with a condition, incr and update, as programs use them."""

import pytest
import trio

from cluster.client import Consistency, Stamp
from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    Read,
)
from cluster.errors import (
    BatchError,
    Contended,
    InvalidKey,
    InvalidValue,
    Timeout,
    ValueTooLarge,
    WrongValue,
)
from tests.client.kit.fake_cluster import everywhere, in_time


@everywhere()
async def test_add(town):
    async with town.connect() as cache:
        stamp = await cache.add("k", {"owner": 1}, ttl=10)
        assert isinstance(stamp, Stamp)
        assert await cache.add("k", 2) is None
        entry = await cache.get_entry("k", consistency=Consistency.LINEARIZABLE)
        assert (entry.value, entry.stamp) == ({"owner": 1}, stamp)
        assert entry.expires_at is not None


@everywhere()
async def test_replace(town):
    async with town.connect() as cache:
        assert await cache.replace("k", 1) is None, "it is not there"
        first = await cache.set("k", [1], consistency=Consistency.LINEARIZABLE)
        second = await cache.replace("k", [2], expected=first)
        assert second > first
        assert await cache.replace("k", [3], expected=first) is None
        assert await cache.replace("k", [3], expected_value=[1]) is None
        assert await cache.replace("k", None, expected_value=[2]) > second
        assert await cache.replace("k", [5], expected_value=None)
        assert await cache.replace("k", [6])
        assert await cache.get("k") == [6]


@everywhere()
async def test_delete_if_nobody_changed_it(town):
    async with town.connect() as cache:
        stamp = await cache.add("k", 1)
        newer = await cache.replace("k", 2)
        assert await cache.delete("k", expected=stamp) is None
        assert await cache.get("k") == 2
        assert await cache.delete("k", expected=newer) > newer
        assert await cache.get("k") is None


@everywhere()
async def test_counters(town):
    async with town.connect() as cache:
        assert await cache.incr("n") == 1
        assert await cache.incr("n", 41) == 42
        assert await cache.incr("n", -50) == -8
        assert await cache.get("n") == -8
        assert await cache.replace("n", 0, expected_value=-8), "as if it had been set"
        assert await cache.incr_many({"n": 5, b"m": 2**62}) == {"n": 5, b"m": 2**62}
        with pytest.raises(WrongValue, match="64 bits"):
            await cache.incr("m", 2**62)
        await cache.set("text", "one")
        with pytest.raises(BatchError, match="1 of 2 keys failed") as caught:
            await cache.incr_many({"n": 1, "text": 1})
        assert caught.value.results == {"n": 6}


class ReprSerializer:
    def dumps(self, value):
        return repr(value).encode()

    def loads(self, data):
        return eval(data)


@everywhere()
async def test_counters_do_not_need_the_serializer(town):
    async with town.connect(serializer=ReprSerializer()) as cache:
        assert await cache.incr("n", 3) == 3
        assert await cache.get("n") == 3
        await cache.set("pair", (1, 2))
        assert await cache.replace("pair", (3, 4), expected_value=(1, 2))
        assert await cache.get("pair") == (3, 4)


@everywhere()
async def test_add_many(town):
    async with town.connect() as cache:
        await cache.add("b", "old")
        items = {"a": 1, "b": 2, "c": 3}
        assert set(await cache.add_many(items)) == {"a", "c"}
        assert await cache.get_many(items) == {"a": 1, "b": "old", "c": 3}
        assert await cache.add_many({}) == {}


@pytest.mark.slow
@everywhere()
async def test_no_increment_is_lost_and_no_update(town):
    async with town.connect() as cache:

        async def work():
            await cache.incr("n")
            await cache.update("list", lambda held: [*(held or []), len(held or [])])

        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(work)
        assert await cache.get("n") == 20
        assert await cache.get("list") == list(range(20))


@in_time
async def test_an_update_or_pop_that_others_always_overtake_ends(town):
    async with town.connect(timeout=1.0) as cache:
        overtakes = 0

        def script(message):
            """Change the key's stamp before each replace, then let the node answer as usual."""
            nonlocal overtakes
            if isinstance(message, Atomic) and message.kind != AtomicKind.ADD:
                overtakes += 1
                (node,) = [node for node in town.nodes if message in node.requests]
                node.table[b"k"] = (
                    node.table[b"k"][:8] + b"%08d" % overtakes + node.table[b"k"][16:]
                )
            return NotImplemented

        await cache.add("k", 0)
        for node in town.nodes:
            node.script = script
        started = trio.current_time()
        with pytest.raises(Contended, match=r"changed the key .* nothing was written") as why:
            await cache.update("k", lambda held: held + 1)
        assert why.value.executed is False
        assert 0.4 < trio.current_time() - started <= 1.1
        assert 3 < overtakes < 40, "there are pauses, and they grow"
        with pytest.raises(Contended, match="pop"):
            await cache.pop("k")
        assert await cache.get("k") == 0


@in_time
async def test_an_update_of_unknown_outcome_is_not_repeated(town):
    async with town.connect(timeout=1.0) as cache:
        # The nodes leave atomic requests unanswered, and answer the others as usual.
        for node in town.nodes:
            node.script = lambda message: None if isinstance(message, Atomic) else NotImplemented
        with pytest.raises(Timeout, match="unknown"):
            await cache.update("k", lambda _: 1)
        assert len(town.requests(Atomic)) == 1
        assert {message.level for message in town.requests(Read)} == {Consistency.LINEARIZABLE}


@everywhere(value_max=100)
async def test_bad_arguments_are_refused_before_anything_is_sent(town):
    async with town.connect() as cache:
        stamp = Stamp(bytes(16))
        for wrong, call in [
            (InvalidValue, lambda: cache.incr("k", 2**63)),
            (InvalidValue, lambda: cache.incr("k", 1.0)),
            (InvalidValue, lambda: cache.incr("k", True)),
            (InvalidValue, lambda: cache.incr("k", ttl=0)),
            (InvalidValue, lambda: cache.replace("k", 1, expected=b"short")),
            (InvalidValue, lambda: cache.replace("k", 1, expected=stamp, expected_value=1)),
            (InvalidValue, lambda: cache.delete("k", expected=stamp, consistency=Consistency.ONE)),
            (InvalidValue, lambda: cache.add("k", (1, 2))),
            (InvalidKey, lambda: cache.add("", 1)),
            (InvalidKey, lambda: cache.incr_many({"k": 1, b"k": 1})),
            (ValueTooLarge, lambda: cache.add("k", b"v" * 101)),
            (ValueTooLarge, lambda: cache.add_many({"k": b"v" * 101})),
        ]:
            with pytest.raises(wrong):
                await call()
        assert town.requests(Atomic) == []


@everywhere()
async def test_decr_subtracts(town):
    async with town.connect() as cache:
        assert await cache.decr("stock", ttl=60) == -1
        assert await cache.decr("stock", -5) == 4
        assert await cache.decr("stock", 3) == 1
        assert await cache.ttl("stock") <= 60
        for amount in (True, "1", 1.0, -(2**63)):
            with pytest.raises(InvalidValue, match="64-bit integer"):
                await cache.decr("stock", amount)
