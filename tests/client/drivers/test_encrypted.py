"""Every client over TLS: data, ends of connections, and programs that fork or switch."""

import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import trio

from cluster.client import connect
from cluster.errors import ConfigError, Unavailable
from cluster.net.tls.certificates import Certificates
from tests.client.drivers.test_forked_threads import PRELOAD
from tests.client.drivers.test_threads import GEVENT
from tests.client.kit.fake_cluster import PATIENCE_S, TEST_TIMEOUT_S, town_of
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.certificates import Office, local_files

KINDS = ("websocket", "asyncio", "uvloop", "threads")
CALLERS = 32


def over_tls(check):
    """Make a test for every kind of client out of `async def check(town)`."""

    async def run(kind):
        with trio.fail_after(TEST_TIMEOUT_S):
            async with town_of(kind, certificates=Certificates(local_files(), "none")) as town:
                await check(town)

    @pytest.mark.parametrize("kind", KINDS)
    def test(kind):
        trio.run(run, kind)

    return test


@pytest.mark.slow
@over_tls
async def test_values_of_all_sizes_cross_it_side_by_side(town):
    values = {f"{size}": bytes([size % 251]) * size for size in (0, 1, 16_000, 70_000, 900_000)}

    async def use(cache, number):
        for turn in range(3):
            await cache.set(f"{number}-{turn}", turn)
            assert await cache.get(f"{number}-{turn}") == turn

    async with town.connect() as cache, trio.open_nursery() as nursery:
        for number in range(CALLERS):
            nursery.start_soon(use, cache, number)
        for key, value in values.items():
            await cache.set(key, value)
        assert await cache.get_many(list(values)) == values


@pytest.mark.slow
@over_tls
async def test_another_node_takes_over_when_one_ends(town):
    async with town.connect() as cache:
        await cache.set("k", 1)
        town.stop(town.nodes[0])
        for _ in range(20):  # a write may be under way there, with an unknown outcome
            assert await cache.get("k") == 1
        assert await cache.set("k", 2)


@pytest.mark.slow
@over_tls
async def test_a_node_that_cannot_be_trusted_is_told_apart(town):
    stranger = Office(Path(town.certificates.files.ca).with_name("stranger"))
    connecting = town.connect
    if town.kind == "websocket":
        connecting = partial(connect, *town.addresses[:1], timeout=PATIENCE_S)
    async with connecting(tls=str(stranger.ca), required=False) as cache:
        with pytest.raises(Unavailable, match="signed by an authority that is not trusted here"):
            await cache.get("k")


def script_over_tls(script):
    """Run a program that connects with TLS to nodes in this process."""
    files = local_files()
    script = script.replace("timeout=60)", f"timeout=60, tls={files.ca!r})", 1)
    with nodes_beside(certificates=Certificates(files, "none")) as town:
        command = [sys.executable, "-W", "ignore", "-c", script, *town.addresses]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == ("fine\n", 0), done.stderr


@pytest.mark.slow
def test_forked_processes_leave_the_connections_of_their_parent_alone():
    script_over_tls(PRELOAD)


@pytest.mark.slow
def test_greenlets_share_it():
    script_over_tls(GEVENT)


async def test_a_given_network_has_a_trust_of_its_own():
    with pytest.raises(ConfigError, match="tls: the network of the given environment"):
        async with connect("127.0.0.1:1", tls=local_files().ca, environment=object()):
            pass
