"""A program that forks while it is connected."""

import os
import signal
import subprocess
import sys

import pytest
import trio

from cluster.client import connect
from cluster.errors import WrongContext
from tests.client.kit.fake_cluster import town_of
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.forks import run_and_fork

GUARD_S = 60
KEYS = 100

pytestmark = [
    pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork"),
    pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning"),
]


async def use_in_child(cache) -> str:
    """Return the errors of a forked process, for every method."""
    said = set()
    for call in (cache.get("k"), cache.set("k", 0), cache.incr("n"), cache.get_or_load("k", load)):
        try:
            await call
            said.add("nothing")
        except WrongContext as error:
            said.add(str(error))
    return "; ".join(said)


async def load() -> str:
    raise AssertionError("the program is at fault, not the cluster")


def outcome_of(child: int, reading: int) -> str:
    """Return what a forked process has written before it ended."""
    with os.fdopen(reading) as pipe:
        said = pipe.read()
    os.waitpid(child, 0)
    return said


def use_in_thread(cache) -> str:
    """Return the errors of a process that was forked in a thread, where trio does not run."""
    said = set()
    for run in (trio.from_thread.run, trio.run):
        try:
            run(cache.get, "k")
        except (trio.RunFinishedError, WrongContext) as error:
            said.add(type(error).__name__)
    return " ".join(sorted(said))


async def use_in_parent(cache) -> None:
    for number in range(KEYS):
        await cache.set(f"k{number}", number)
        assert await cache.get(f"k{number}") == number


@pytest.mark.slow
def test_the_child_is_told_and_the_parent_goes_on_with_the_same_connections():
    async def main() -> None:
        reading, writing = os.pipe()
        with trio.fail_after(GUARD_S):
            async with town_of("websocket") as town:
                async with town.connect() as cache:
                    await cache.set("k", 1)
                    child = os.fork()
                    if child:
                        os.close(writing)
                        await use_in_parent(cache)
                    else:
                        said = await use_in_child(cache)
                        await trio.sleep(0.01)
                    dialled = [link.address for link in cache.statistics().links]
                    if child:  # the other process has left the block normally
                        said = await trio.to_thread.run_sync(outcome_of, child, reading)
                        await use_in_parent(cache)
                        assert cache.statistics().resent_writes == 0
                if not child:
                    named = [each.replace("127.0.0.1", "localhost") for each in dialled]
                    # Names are looked up in threads.
                    async with connect(*named, timeout=GUARD_S) as fresh:
                        said += f" A new client reads {await fresh.get('k')}."
                    os.write(writing, said.encode())
                    os._exit(0)
        assert "forked" in said
        assert "connect in each process, after the fork" in said
        assert "nothing" not in said
        assert said.endswith(" A new client reads 1.")

    run_and_fork(main)


@pytest.mark.slow
def test_a_child_of_a_thread_does_not_wait_for_the_trio_of_its_parent():
    def fork(cache) -> str:
        reading, writing = os.pipe()
        child = os.fork()
        if child:
            os.close(writing)
            return outcome_of(child, reading)
        signal.alarm(GUARD_S)  # ends it should it hang
        try:
            os.write(writing, use_in_thread(cache).encode())
        finally:
            os._exit(0)

    async def main() -> None:
        async with town_of("websocket") as town, town.connect() as cache:
            assert await trio.to_thread.run_sync(fork, cache) == "RunFinishedError WrongContext"
            await use_in_parent(cache)

    trio.run(main)


UNSEEN = """
import ctypes
import os
import sys
import {library}
from cluster.client.{library} import connect
from cluster.errors import WrongContext

async def main():
    async with connect(*sys.argv[1:], timeout=60) as cache:
        assert await cache.incr("n") == 1
        child = ctypes.PyDLL(None).fork()
        if child:
            os.waitpid(child, 0)
            print(await cache.incr("n"), cache.statistics().resent_writes)
            return
        try:
            await cache.incr("n", 10)
        except WrongContext as error:
            print(str(error).partition(" from ")[0], flush=True)
    os._exit(0)

{library}.run({main})
"""


@pytest.mark.slow
@pytest.mark.parametrize(("library", "main"), [("trio", "main"), ("asyncio", "main()")])
def test_a_child_that_python_does_not_know_of_leaves_the_session_to_its_parent(library, main):
    with nodes_beside() as town:
        command = [sys.executable, "-c", UNSEEN.format(library=library, main=main), *town.addresses]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=GUARD_S)
    # The child prints its error. The parent prints the counter, and how many writes it has resent.
    assert done.stdout == "this process was forked\n2 0\n", done.stderr
