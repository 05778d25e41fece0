"""How a blocking client maintains its connections while the program makes no calls."""

import errno
import socket
import sys
import threading
from math import inf

import pytest

from cluster.client import blocking
from cluster.client.blocking import connect
from cluster.client.drivers import background
from cluster.client.drivers.background import IdleWatch
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.net.tcp import dns_threads
from tests.client.kit.fake_cluster import PATIENCE_S
from tests.client.kit.fakes import address_of
from tests.client.kit.threaded_nodes import nodes_beside
from tests.client.kit.world import World, cluster
from tests.kit.waiting import block_until


@pytest.fixture
def town(monkeypatch):
    monkeypatch.setattr(background, "JOIN_S", PATIENCE_S)  # these tests count the threads left
    with nodes_beside() as town:
        yield town


def move(town, node):
    """Start a node at another address, which the others report from then on."""
    at = town.nodes.index(node)
    town.stop(node)
    node.boot += 10
    block_until(lambda: is_free(town.addresses[at]))
    town.addresses[at] = town.open(node)
    members = tuple(map(RingMember, (each.node_id for each in town.nodes), town.addresses))
    ring = RingView(node.ring.epoch + 1, members, 256, 3, founded=node.ring.lineage)
    for each in town.nodes:
        each.ring = ring


def is_free(address):
    host, port = address.split(":")
    with socket.socket() as sock:
        return bool(sock.connect_ex((host, int(port))))


def idle_threads():
    return [each for each in threading.enumerate() if each.name == "cluster.client while idle"]


@pytest.mark.swarm
def test_a_client_that_nobody_uses_follows_nodes_that_move():
    with nodes_beside(2) as town, connect(*town.addresses, timeout=PATIENCE_S) as cache:
        cache.set("k", 1)
        core = cache._driver.core  # other questions would have the sockets looked at
        for node in town.nodes:
            move(town, node)
            block_until(
                lambda: {link.address for link in core._links.up.values()} == set(town.addresses)
            )
        assert cache.get("k") == 1


def test_the_answer_to_a_probe_is_read_before_the_next_call(monkeypatch):
    """Otherwise the pause between two calls would count as the node's distance."""
    monkeypatch.setattr(background, "CHECK_EVERY_S", 3600)
    with nodes_beside(1) as town, connect(*town.addresses, timeout=PATIENCE_S) as cache:
        driver = cache._driver
        block_until(lambda: driver.watch._is_over._ringer is not None)
        (link,) = driver.core._links.up.values()
        link.distance_s = 0.05  # so the client probes the node after its next answer
        cache.get("k")
        block_until(lambda: link.distance_s == 0 and driver.core.awaited_probe_at == -inf)


@pytest.mark.parametrize(
    ("age_s", "is_called", "pause_s"),
    [(0.0, False, 0.002), (0.08, False, 0.008), (0.08, True, 0.008), (inf, True, inf)],
)
def test_sockets_are_checked_often_while_a_probe_is_new(town, age_s, is_called, pause_s):
    with connect(*town.addresses, timeout=PATIENCE_S) as cache:
        driver = cache._driver
        driver.watch.pause()
        now = driver.now()
        driver.now = lambda: now
        driver.core._silence.awaited_probe_at = now - age_s
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(driver._threads, "leader", object() if is_called else None)
            assert driver._check_while_idle() == pytest.approx(pause_s, abs=1e-6)


def test_waking_a_thread_that_does_not_run_never_blocks():
    is_stuck, may_go = threading.Event(), threading.Event()
    watch = IdleWatch(lambda: is_stuck.set() or may_go.wait(PATIENCE_S))
    watch.start()
    block_until(lambda: watch.wake() or is_stuck.is_set())
    ringer = watch._is_over._ringer
    assert not ringer.getblocking()
    with pytest.raises(BlockingIOError):
        ringer.sendall(bytes(10_000_000))
    watch.wake()
    may_go.set()
    watch.end()


def test_a_closed_client_has_no_thread(town):
    before = idle_threads()
    with connect(*town.addresses, timeout=PATIENCE_S):
        assert len(idle_threads()) == len(before) + 1
    assert idle_threads() == before


def test_a_session_begins_where_an_earlier_one_has_found_the_nodes():
    nodes = cluster("n1", "n2", "n3")
    members = World(nodes, [address_of("n1")]).core.members
    later = World(nodes, ["gone:1"], members=members)
    assert later.connected == set(map(address_of, ("n1", "n2", "n3")))


def test_a_forked_process_knows_what_its_parent_has_learnt(town):
    with connect(town.addresses[0], timeout=PATIENCE_S) as cache:
        cache.set("k", 1)
        town.stop(town.nodes[0])
        cache._driver.watch.pause()  # as before a fork; otherwise its thread outlives the test
        cache._forked()  # as in the child
        assert cache.get("k") == 1


def test_no_thread_looks_after_connections_at_the_moment_of_a_fork(town):
    """Python warns if a process with several threads forks."""
    before = idle_threads()
    with connect(*town.addresses, timeout=PATIENCE_S) as cache:
        blocking._pause_watches()  # as before a fork
        assert cache.set("k", 1)
        assert idle_threads() == before
        blocking._resume_watches()  # as after it, in the parent
        assert len(idle_threads()) == len(before) + 1


@pytest.mark.slow
def test_a_name_is_looked_up_anew_when_all_nodes_are_lost(town, monkeypatch):
    """An example is the name of a Kubernetes service whose nodes have all been replaced."""
    behind = [town.addresses[0]]
    places = dns_threads._places

    def look_up(host, port, flags=0):
        if host != "nodes.example":
            return places(host, port, flags)
        if flags:
            raise socket.gaierror(socket.EAI_NONAME, "no number")
        return places(*behind[0].split(":"))

    monkeypatch.setattr(dns_threads, "_places", look_up)
    node = town.nodes[0]
    for each in town.nodes:
        each.ring = None  # nodes report no addresses, so that only the host name leads to them
    with connect("nodes.example:1", timeout=PATIENCE_S) as cache:
        cache.set("k", 1)
        town.stop(node)
        behind[0] = town.addresses[1]
        block_until(lambda: "n2" in cache._driver.core._links.up)
        assert cache.get("k") == 1


def test_an_interrupted_start_leaves_one_thread_that_ends(monkeypatch):
    def start(thread, begin=threading.Thread.start):
        begin(thread)
        monkeypatch.undo()
        raise KeyboardInterrupt  # as Ctrl-C does while the new thread is awaited

    before, watch = set(idle_threads()), IdleWatch(lambda: 1.0)
    monkeypatch.setattr(threading.Thread, "start", start)
    with pytest.raises(KeyboardInterrupt):
        watch.start()
    (thread,) = set(idle_threads()) - before
    watch.start()
    assert watch.is_running
    assert set(idle_threads()) - before == {thread}
    watch.end()
    thread.join(PATIENCE_S)
    assert not thread.is_alive()


def test_the_thread_does_not_wait_on_a_lock():
    """A child that uWSGI forks meanwhile could crash."""
    before, watch = set(idle_threads()), IdleWatch(lambda: 1.0)
    watch.start()
    (thread,) = set(idle_threads()) - before
    block_until(lambda: sys._current_frames()[thread.ident].f_code.co_name == "_is_set_within")
    watch.end()
    thread.join(PATIENCE_S)
    assert not thread.is_alive()


@pytest.mark.slow
def test_the_thread_is_started_again_once_the_process_can_open_sockets(monkeypatch):
    def refuse():
        raise OSError(errno.EMFILE, "too many open files")

    looked = threading.Event()
    watch = IdleWatch(lambda: looked.set() or 1.0)
    monkeypatch.setattr(socket, "socketpair", refuse)
    watch.start()
    block_until(lambda: not watch.is_running)
    monkeypatch.undo()
    watch.start()
    assert looked.wait(PATIENCE_S)
    watch.end()
