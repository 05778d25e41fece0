"""Programs on asyncio: event loops that come and go, and cancelled tasks."""

import asyncio
import os
import socket
import threading

import pytest
import trio
import uvloop

from cluster import client as on_trio
from cluster.client import blocking
from cluster.client.asyncio import connect
from cluster.client.drivers.on_asyncio import AsyncioDriver
from cluster.core.messages.operations import Atomic, AtomicKind
from cluster.errors import LockLost, Timeout, Unavailable, WrongContext
from tests.client.kit.fake_cluster import PATIENCE_S
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.waiting import until

CALLERS = 50


@pytest.fixture
def town():
    with nodes_beside() as town:
        yield town


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def run(request):
    """Run a coroutine in a new event loop, and check that it leaves nothing behind."""

    def run(coroutine):
        async def main():
            result = await coroutine
            assert asyncio.all_tasks() == {asyncio.current_task()}
            return result

        with asyncio.Runner(loop_factory=request.param) as runner:
            return runner.run(main())

    return run


@pytest.mark.slow
def test_many_tasks_share_frames(town, run):
    async def work(cache, number):
        for turn in range(10):
            await cache.set(f"k{number}", turn)
            assert await cache.get(f"k{number}") == turn

    async def main():
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            await until(lambda: all(link.state == "up" for link in cache.statistics().links))
            before = sum(len(node.headers) for node in town.nodes)
            await asyncio.gather(*(work(cache, number) for number in range(CALLERS)))
            assert sum(len(node.headers) for node in town.nodes) - before < 300, "1,000 operations"

    run(main())


def test_nagles_algorithm_is_disabled(town, run):
    async def main():
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            await until(lambda: all(link.state == "up" for link in cache.statistics().links))
            for connection in cache._driver._by_address.values():
                sock = connection.transport.get_extra_info("socket")
                assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)

    run(main())


def test_the_first_answer_is_all_that_connecting_waits_for(run, monkeypatch):
    monkeypatch.setattr(AsyncioDriver, "_tick", lambda _: None)  # nothing else wakes it up

    async def main(address):
        async with asyncio.timeout(PATIENCE_S), connect(address, timeout=10 * PATIENCE_S) as cache:
            assert cache.statistics().links[0].state == "up"

    with nodes_beside(1) as town:
        run(main(*town.addresses))


def test_it_may_be_awaited_and_closed(town, run):
    async def main():
        cache = await connect(*town.addresses, timeout=PATIENCE_S)
        assert await cache.set("k", 1)
        await cache.close()
        await cache.close()
        with pytest.raises(Unavailable, match="closed: connect again"):
            await cache.get("k")

    run(main())


def test_a_client_of_another_loop_says_so(town):
    async def main():
        return await connect(*town.addresses, timeout=PATIENCE_S)

    async def use(cache, why):
        for call in (cache.get("k"), cache.incr("k"), cache.get_or_load("k", main)):
            with pytest.raises(WrongContext, match=why):
                await call

    with asyncio.Runner() as mine, asyncio.Runner() as other:
        cache = mine.run(main())
        other.run(use(cache, "another event loop"))
        with pytest.raises(WrongContext):
            other.run(cache.close())
        assert mine.run(cache.set("k", 1))
        mine.run(cache.close())
        left = other.run(main())
        for line in left._driver._by_address.values():
            line.transport.close()
    asyncio.run(use(left, "has ended"))
    asyncio.run(left.close())


async def lose(cache):
    async with cache.lock("job", ttl=6):  # it is looked at every 2 s, and would end after 6
        await cache.delete("job:lock")
        await asyncio.sleep(PATIENCE_S)
        pytest.fail("the block went on")


@pytest.mark.slow
def test_a_lost_lock_ends_its_block_where_it_waits(town, run):
    async def main():
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            with pytest.raises(LockLost, match="somebody deleted it"):
                await lose(cache)
            assert asyncio.current_task().cancelling() == 0
            await asyncio.sleep(0)

    run(main())


@pytest.mark.slow
def test_a_cancelled_block_frees_its_lock(town, run):
    async def main():
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1), cache.lock("job", ttl=60):
                    await asyncio.sleep(PATIENCE_S)
            assert await cache.get("job:lock") is None

    run(main())


def test_a_task_cancelled_while_acquiring_a_lock_leaves_it_free(town, run):
    held = []

    def script(message):
        if isinstance(message, Atomic) and message.kind == AtomicKind.ADD:
            held.append(town.nodes[0].answer(message))
            return None
        return NotImplemented

    async def main():
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            for node in town.nodes:
                node.script = script
            taking = asyncio.create_task(enter(cache.lock("job", ttl=60)))
            await until(lambda: held)
            taking.cancel()
            with pytest.raises(asyncio.CancelledError):
                await taking
            assert await cache.get("job:lock") is None

    run(main())


def test_closing_fails_those_who_wait(town, run):
    async def main():
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            for node in town.nodes:
                node.script = lambda _: None
            waiting = asyncio.create_task(cache.set("k", 1, ttl=None, timeout=PATIENCE_S))
            await until(lambda: cache.statistics().in_flight)
        with pytest.raises(Timeout, match="the client is closed"):
            await waiting

    run(main())


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_a_forked_process_is_told_and_the_parent_goes_on(town, run):
    async def main():
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            await cache.set("k", 1)
            child = os.fork()
            if not child:
                try:
                    cache._driver.run(None)
                except WrongContext as error:
                    os._exit(0 if "connect in each process" in str(error) else 1)
                finally:
                    os._exit(2)
            assert await asyncio.to_thread(os.waitpid, child, 0) == (child, 0)
            for number in range(50):
                await cache.set("k", number)
                assert await cache.get("k") == number
            assert cache.statistics().resent_writes == 0

    run(main())


# ---------------------------------------------------------------- the wrong kind of program


async def enter(block):
    async with block:
        pytest.fail("connected")


async def call(function):
    function()


async def wait_for(block):
    await block


def test_connecting_in_the_wrong_context_raises_and_names_the_right_client():
    for_asyncio = r"asyncio is running: use `async with cluster\.client\.asyncio\.connect"
    for_trio = r"trio is running: use `async with cluster\.client\.connect"
    for_threads = r"no event loop is running: use `with cluster\.client\.blocking\.connect"
    threads = set(threading.enumerate())
    with pytest.raises(WrongContext, match=for_trio):
        trio.run(enter, connect("127.0.0.1:1"))
    with pytest.raises(WrongContext, match=for_threads), connect("127.0.0.1:1"):
        pytest.fail("connected")
    for unconnected in (connect("127.0.0.1:1"), on_trio.connect("127.0.0.1:1")):
        with pytest.raises(AttributeError, match=rf"'get' before.*{for_threads}"):
            unconnected.get("k")
    with pytest.raises(WrongContext, match=for_asyncio):
        asyncio.run(wait_for(on_trio.connect("127.0.0.1:1")))
    with pytest.raises(WrongContext, match=for_asyncio):
        asyncio.run(call(lambda: blocking.connect("127.0.0.1:1")))
    with pytest.raises(WrongContext, match=for_asyncio):
        asyncio.run(enter(blocking.connect("127.0.0.1:1", required=False)))
    with pytest.raises(WrongContext, match=for_trio):
        trio.run(call, lambda: blocking.connect("127.0.0.1:1"))
    assert threads.issuperset(threading.enumerate()), "those of other tests may end"


def test_the_timer_knows_the_deadline_of_what_waits_for_an_answer_to_others(town, run):
    """An operation whose request is not sent yet may still have the first deadline."""

    async def main():
        for node in town.nodes:
            node.script = lambda message: None if isinstance(message, Atomic) else NotImplemented
        async with connect(*town.addresses, timeout=PATIENCE_S) as cache:
            driver = cache._driver
            await until(lambda: all(link.state == "up" for link in cache.statistics().links))
            others = [asyncio.create_task(cache.incr("k")) for _ in range(5)]
            await until(lambda: cache.statistics().in_flight == 5)
            short = asyncio.create_task(cache.incr("k", ttl=None, timeout=0.001))
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            assert driver._wakes_at <= driver.connections.actions.wake_at
            for task in (short, *others):
                task.cancel()
            await asyncio.wait((short, *others))

    run(main())
