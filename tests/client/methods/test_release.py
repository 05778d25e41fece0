"""Locks whose release gets no answer are soon free all the same."""

import pytest
import trio

from cluster.core.messages.operations import Atomic, AtomicKind
from tests.client.kit.fake_cluster import everywhere, in_time, mute


def at_next(town, kind, do):
    """Call `do` with the node that gets the next such request; it returns the answer."""

    def script_of(node):
        def script(message):
            if not isinstance(message, Atomic) or message.kind != kind:
                return NotImplemented
            for each in town.nodes:
                each.script = None
            return do(node, message)

        return script

    for node in town.nodes:
        node.script = script_of(node)


def kill_at_release(town, *, after=False):
    """Stop the node that gets the next release of a lock, before or after it has executed it."""

    def kill(node, message):
        if after:
            node.answer(message)
        town.stop(node)

    at_next(town, AtomicKind.DELETE, kill)


@in_time
async def test_a_lock_is_free_soon_after_the_node_that_was_to_release_it_is_killed(town):
    async with town.client("a") as cache:
        kill_at_release(town)
        started = trio.current_time()
        async with cache.lock("job", ttl=10):
            pass
        async with cache.lock("job", ttl=10):
            assert trio.current_time() - started < 0.5


@pytest.mark.slow
@everywhere()
async def test_another_node_releases_what_a_killed_one_did_not(town):
    """The clocks of these nodes stand still, so no lock expires."""
    async with town.connect(*town.addresses) as cache:
        for after in (False, True):  # if it was executed, a repetition reports no lost lock
            kill_at_release(town, after=after)
            async with cache.lock("job", ttl=60):
                pass
            async with cache.lock("job", ttl=60, timeout=60):
                pass


@pytest.mark.slow
@everywhere()
async def test_its_holder_goes_on_while_it_is_released_later(town):
    async with town.connect(*town.addresses) as cache:

        async def hold():
            async with cache.lock("job", ttl=8):
                for node in town.nodes:
                    node.script = lambda m: mute(m) if isinstance(m, Atomic) else NotImplemented

        await hold()
        assert b"job:lock" in town.nodes[0].table
        for node in town.nodes:
            node.script = None
        async with cache.lock("job", ttl=60, timeout=60):
            pass


@in_time
async def test_the_next_load_is_not_delayed_by_a_node_killed_during_release(town):
    async def load():
        return 1

    async with town.client("a") as cache:
        kill_at_release(town)
        started = trio.current_time()
        assert await cache.get_or_load("k", load) == 1
        await cache.delete("k")
        assert await cache.get_or_load("k", load) == 1
        assert trio.current_time() - started < 0.5


@pytest.mark.slow
@in_time
async def test_a_lock_granted_after_its_caller_was_cancelled_is_released(town):
    """The node was paused, and another one got the release before the lock was taken."""
    asked = []
    async with town.client("a", timeout=2) as cache:
        at_next(town, AtomicKind.ADD, lambda *late: asked.append(late))
        with trio.move_on_after(0.5):
            async with cache.lock("job", ttl=60):
                raise AssertionError("nobody said that it is ours")
        ((node, message),) = asked
        assert node.answer(message).stamps[0], "taken"
        started = trio.current_time()
        async with cache.lock("job", ttl=60):
            assert trio.current_time() - started < 3


@in_time
async def test_an_unanswered_release_blocks_no_longer_than_the_client_timeout(town):
    async with town.client("a", timeout=2) as cache:
        async with cache.lock("job", ttl=3600):
            for node in town.nodes:
                node.script = mute
            started = trio.current_time()
        assert trio.current_time() - started < 2.1
        for node in town.nodes:
            node.script = None
        async with cache.lock("job", timeout=10):
            pass
