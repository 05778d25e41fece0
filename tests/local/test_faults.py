"""Faults of nodes in threads, as the tests of other projects use them."""

import asyncio
import re
import socket
import time
from contextlib import suppress
from inspect import signature
from pathlib import Path

import pytest

from chaos.world import World
from cluster import local
from cluster.client import asyncio as on_asyncio
from cluster.client.blocking import connect
from cluster.errors import ClusterError, ConfigError, Timeout, Unavailable
from tests.kit.waiting import block_until
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

GUIDE = Path(__file__).parents[2] / "docs" / "chaos" / "scenarios.md"


def started(count, **options):
    pytest.importorskip("hiredis")
    return local.nodes(count, chaos=True, resp=True, virtual_nodes=256, **options)


@pytest.fixture(scope="module")
def shared_cluster():
    with started(2, request_timeout="20s") as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    yield shared_cluster
    shared_cluster.heal()


def dial(node):
    host, port = node.resp_address.split(":")
    return socket.create_connection((host, int(port)), PATIENCE_S)


def answer(link, line):
    link.sendall(f"{line}\r\n".encode())
    return link.recv(4096)


def test_the_work_is_done_and_its_answer_is_lost(cluster):
    with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
        lost = cluster.drop("n*", "c*", 1, message="AtomicReply")

        def is_done():
            with pytest.raises((Timeout, Unavailable)):
                cache.incr("paid", ttl=None, timeout=0.3)
            return lost.frames and cache.get("paid", consistency="LINEARIZABLE")

        block_until(is_done)
        lost.stop()
        assert cache.incr("paid") >= 2


def test_a_client_on_asyncio_is_delayed(cluster):
    async def took_s():
        async with on_asyncio.connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            cluster.delay("c*", "n*", 50, 50, both=True)
            began = time.monotonic()
            await cache.set("late", 1)
            return time.monotonic() - began

    assert asyncio.run(took_s()) >= 0.1


def test_the_test_of_the_guide_passes():
    """It has nodes of its own: a late answer to another test could take its one dropped frame."""
    pytest.importorskip("redis")
    names = {}
    exec(re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)[-1], names)
    with started(2, request_timeout="20s") as cluster:
        names["test_redis_py_repeats_a_command_whose_answer_is_lost"](cluster)


def test_a_connection_of_redis_ends_with_the_cut_and_nothing_follows_the_gap(cluster):
    with dial(cluster.nodes[0]) as link:
        with cluster.partition("n1", "c*") as cut:
            link.sendall(b"SET gap 1\r\n")
            block_until(lambda: cut.frames)
        assert link.recv(1) == b""
    with dial(cluster.nodes[0]) as link:
        assert answer(link, "EXISTS gap") == b":0\r\n"


def test_delayed_answers_stay_whole_and_come_before_the_end(cluster):
    cluster.delay("*", "c*", 0, 20)
    word = b"x" * 300_000
    with dial(cluster.nodes[0]) as link, link.makefile("rb") as answers:
        link.sendall(b"*2\r\n$4\r\nECHO\r\n$300000\r\n%b\r\nQUIT\r\n" % word)
        assert answers.read() == b"$300000\r\n%b\r\n+OK\r\n" % word


def test_the_inner_client_of_a_node_has_the_faults_of_that_node(cluster):
    as_client = cluster.delay("c*", "n2", 0, 0, message="ControlRequest")
    as_node = cluster.delay("n1", "n2", 0, 0, message="ControlRequest")
    with dial(cluster.nodes[0]) as link:
        assert answer(link, "DBSIZE").startswith(b":")
    assert (as_client.frames, bool(as_node.frames)) == (0, True)


@pytest.mark.nightly
def test_a_node_that_is_cut_off_takes_no_write_until_the_cluster_is_healed():
    with started(3) as cluster, dial(cluster.nodes[0]) as link:
        cluster.partition("n1", ["n2", "n3"])
        for _ in range(4):  # at first it coordinates, later its inner client asks the others
            assert answer(link, "SET k 1").startswith(b"-")
        cluster.heal()
        block_until(lambda: answer(link, "SET k 1") == b"+OK\r\n")


@pytest.mark.nightly
def test_celery_sends_a_task_twice_if_the_answer_is_lost(cluster):
    celery = pytest.importorskip("celery")
    node = cluster.nodes[0]
    with celery.Celery(broker=f"redis://{node.resp_address}/16", set_as_current=False) as app:
        app.send_task("connect")
        cluster.drop("n1", "c*", 1, times=1)
        app.send_task("pay")
        app.pool.force_close_all()
    with dial(node) as link:
        answer(link, "SELECT 16")
        assert answer(link, "LLEN celery") == b":3\r\n", "connect once, and pay twice"


def test_a_fault_outlasts_a_restart():
    with started(1) as cluster:
        cluster.stop_node("n1")
        cut = cluster.cut("c*", "n1")
        cluster.restart("n1")
        with pytest.raises(ClusterError), connect(*cluster.addresses, timeout=0.2):
            pass
        cut.stop()
        with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            assert cache.get("k") is None


def test_mistakes_are_named(cluster):
    with pytest.raises(ConfigError, match=r"'c1'; choose from n1, n2, and c\*"):
        cluster.cut("c1", "n1")
    with pytest.raises(ConfigError, match="rate must be 0 to 1"):
        cluster.drop("*", "*", 30)
    with local.nodes(1, virtual_nodes=256) as plain, pytest.raises(ConfigError, match="chaos=True"):
        plain.cut("*", "*")


@pytest.mark.parametrize(
    "name", ["drop", "clog", "bridge", "isolate", "heal", "stop_node", "restart"]
)
def test_faults_take_the_same_arguments_as_in_scenarios(name):
    ours, theirs = (signature(getattr(kind, name)) for kind in (local.ThreadCluster, World))
    assert ours.parameters == theirs.parameters


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("duplicate", ("n*", "c*", 1)),
        ("reorder", ("n*", "c*", 1, 10)),
        ("corrupt", ("n*", "c*", 1)),
        ("slow_link", ("n*", "c*", 10_000)),
        ("clog", ("n*", "c*")),
        ("blackhole", ("n*", "c*")),
        ("bridge", ("n2", "n*", "c*")),
        ("isolate", ("n1",)),
    ],
)
def test_each_network_fault_of_scenarios_hits_frames_and_ends(cluster, name, arguments):
    with dial(cluster.nodes[0]) as link, connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
        assert answer(link, "PING") == b"+PONG\r\n"
        with getattr(cluster, name)(*arguments) as fault:
            link.sendall(b"PING\r\n")
            with suppress(ClusterError):
                cache.get(name, timeout=0.05)
            block_until(lambda: fault.frames)
    with dial(cluster.nodes[0]) as link:
        assert answer(link, "PING") == b"+PONG\r\n"
