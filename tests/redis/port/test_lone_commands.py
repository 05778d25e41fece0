"""One task serves the commands that arrive alone, and gives all else back to the connection."""

import socket
from contextlib import contextmanager
from functools import partial

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis import stream as streams
from cluster.errors import ConnectionLost, Timeout, Unavailable
from cluster.gateway.own_client import OwnDriver
from cluster.net.tcp.stream import TcpStream
from cluster.redis.port import fast_path
from cluster.redis.port.connection.executor import RespConnection
from cluster.redis.port.port import SocketPoller
from cluster.redis.port.records import local_requests
from cluster.redis.port.records.local_requests import (
    APART_S,
    ELSEWHERE,
    SLOW_S,
    SLOW_TOTAL,
    STUCK_S,
)
from tests.gateway.kit.identities import rules
from tests.redis.port.ports import key_with, ports, requests_at, say

SLOW_AT = 10
"""The place of the command on the slow key among those of `lines_of`."""


@pytest.fixture(autouse=True)
def taken(monkeypatch):
    """The commands that the tasks of connections get; commands arrive in one piece."""
    monkeypatch.setattr(streams, "CUT_RATE", 0.0)
    commands, take = [], RespConnection.take

    async def noting(self, requests):
        commands.extend(b" ".join(words).decode()[:20] for words in requests)
        await take(self, requests)

    monkeypatch.setattr(RespConnection, "take", noting)
    return commands


async def opened(connect, count, node="n1"):
    links = [await connect(node) for _ in range(count)]
    for link in links:
        await say(link, "PING")
    return links


@contextmanager
def refusing_all_requests(life):
    """Let the coordinator of a node act as if it were overloaded. No option sets this limit."""
    settings = life.node._replicator.replica_reader._coordinator.settings
    usual = settings.requests_max
    object.__setattr__(settings, "requests_max", lambda: 0)
    yield
    object.__setattr__(settings, "requests_max", usual)


async def at_once(links, lines):
    """Send a command on each link; returns the answers, each with the time that it took."""
    found, began = [None] * len(links), trio.current_time()

    async def ask(at):
        found[at] = await links[at].receive(), trio.current_time() - began

    async with trio.open_nursery() as nursery:
        for at in range(len(links)):
            await links[at].send(lines[at].split())
            nursery.start_soon(ask, at)
    return found


@pytest.mark.slow
@virtual()
async def test_plain_commands_need_no_task_of_their_own(taken):
    async with ports(1) as (_, connect):
        link = await connect("n1")
        for line, answer in (
            ("SELECT 2", "OK"),
            ("SET k v", "OK"),
            ("GET k", "v"),
            ("setex brief 9 w", "OK"),
            ("TTL brief", 9),
            ("GET brief", "w"),
            ("HSET h a 1", 1),
            ("GETSET k v", "v"),
            ("HGETALL h", ["a", "1"]),
            ("SET k x NX", None),
            ("SELECT 0", "OK"),
            ("GET k", None),
        ):
            assert await say(link, line) == answer
        assert await link.ask([["GET", "redis-db2:k"], ["GET", "k"]] * 2, 9) == ["v", None] * 2
        assert await link.ask([["SET", "k", number] for number in range(3)], 9) == ["OK"] * 3
        assert await say(link, "GET k") == "2"
        assert taken == ["SELECT 2", "GETSET k v", "SELECT 0"]
        assert (await say(link, "GET redis-db2:h")).text.startswith("WRONGTYPE")
        assert [await say(link, line) for line in ("MULTI", "GET k", "EXEC")][1] == "QUEUED"


@pytest.mark.slow
@virtual()
async def test_the_commands_of_many_connections_share_requests():
    async with ports() as (cluster, connect):
        links, before = await opened(connect, 300), await requests_at(cluster)
        await at_once(links, [f"SET k{at} {at}" for at in range(300)])
        found = await at_once(links, [f"GET k{at}" for at in range(300)])
        assert [answer for answer, _ in found] == [*map(str, range(300))]
        assert await requests_at(cluster) - before <= 12


@pytest.mark.slow
@virtual()
async def test_commands_that_follow_one_under_way_keep_their_order():
    async with ports() as (cluster, connect):
        (link,) = await opened(connect, 1)
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.02, 0.02)
        for number in range(10):
            for command in (["SET", "k", number], ["GET", "k"]):
                await link.send(command)
                await trio.sleep(0.012)
        for number in range(10):
            assert [await link.receive(), await link.receive()] == ["OK", str(number)]


@pytest.mark.slow
@virtual()
async def test_a_large_value_is_read_once_and_sent_by_the_task_of_its_connection(taken):
    async with ports() as (cluster, connect):
        (link,) = await opened(connect, 1)
        await say(link, "SET k " + "x" * 900_000)
        before = await requests_at(cluster)
        assert await say(link, "GET k") == "x" * 900_000
        assert (taken[-1], await requests_at(cluster) - before) == ("GET k", 1)


async def with_a_slow_key(cluster, connect):
    """Let n4 and n5 stand still; returns 20 links, a key that needs them, and one that does not."""
    slow = await key_with(cluster, lambda owners: {"n4", "n5"} <= {*owners})
    quick = await key_with(cluster, lambda owners: {*owners} == {"n1", "n2", "n3"})
    links = await opened(connect, 20)
    for name in ("n4", "n5"):
        cluster[name].node.system.suspend("replicator")
    return links, slow, quick


def lines_of(command, slow, quick):
    """Return 20 commands: one on the slow key, amid others on the quick key."""
    return [command.format(key) for key in [quick] * SLOW_AT + [slow] + [quick] * 9]


@pytest.mark.slow
@virtual()
async def test_a_slow_key_holds_up_other_reads_for_a_moment_only():
    async with ports(5) as (cluster, connect):
        links, slow, quick = await with_a_slow_key(cluster, connect)
        found = await at_once(links, lines_of("GET {}", slow, quick))
        failed, took_s = found.pop(SLOW_AT)
        assert (failed.text[:3], round(took_s)) == ("ERR", 2)
        assert {answer for answer, _ in found} == {None}
        assert SLOW_S < max(took_s for _, took_s in found) < 3 * SLOW_S
        assert cluster["n1"].counter(SLOW_TOTAL) == 1


@pytest.mark.slow
@virtual()
async def test_a_slow_key_holds_up_the_writes_of_its_request_for_a_moment_only():
    async with ports(5) as (cluster, connect):
        links, slow, quick = await with_a_slow_key(cluster, connect)
        before = await requests_at(cluster, "n1", "n2", "n3")
        found = await at_once(links, lines_of("SET {} v", slow, quick))
        assert "may or may not" in found.pop(SLOW_AT)[0].text
        assert {answer for answer, _ in found} == {"OK"}
        assert max(took_s for _, took_s in found) < SLOW_S / 2
        assert await requests_at(cluster, "n1", "n2", "n3") - before <= 4, "they share requests"


@pytest.mark.slow
@pytest.mark.parametrize("is_overtaken", [True, False])
@virtual()
async def test_a_slow_key_holds_up_no_later_writes_and_its_write_is_not_repeated(is_overtaken):
    async with ports(5) as (cluster, connect):
        links, slow, quick = await with_a_slow_key(cluster, connect)
        other, count = links.pop(), partial(requests_at, cluster, "n1", "n2", "n3")
        before = await count()
        await other.send(["SET", slow, "once"])
        await trio.sleep(SLOW_S / 2)
        if is_overtaken:
            await say(links[0], f"GET {quick}")
            before += 1
        await trio.sleep(1.5 * SLOW_S if is_overtaken else STUCK_S + SLOW_S)
        assert await count() - before == 1
        found = await at_once(links, lines_of("SET {} v", slow, quick))
        assert "did not answer" in found.pop(SLOW_AT)[0].text
        assert {answer for answer, _ in found} == {"OK"}
        assert max(took_s for _, took_s in found) < SLOW_S / 4
        assert "may or may not" in (await other.receive()).text
        await trio.sleep(APART_S)
        assert await count() - before == 1 + len(links), "each write had a request of its own"
        await at_once(links, [f"SET {quick} v"] * 19)
        assert await count() - before <= 24, "they share requests again"


@pytest.mark.slow
@virtual()
async def test_writes_still_share_requests_where_all_are_a_little_slow():
    async with ports() as (cluster, connect):
        links, before = await opened(connect, 20), await requests_at(cluster)
        cluster.network.faults.delay("n1", ["n2", "n3"], 2 * SLOW_S, 2 * SLOW_S)
        for _ in range(5):
            await at_once(links, [f"SET k{at} v" for at in range(20)])
        assert await requests_at(cluster) - before <= 15


@pytest.mark.slow
@virtual()
async def test_a_write_that_this_node_cannot_coordinate_goes_to_another_one(taken):
    async with ports() as (cluster, connect):
        (link,) = await opened(connect, 1)
        taken.clear()
        with refusing_all_requests(cluster["n1"]):
            assert await say(link, "SET k v") == "OK"
            assert taken == [], "the write is passed on without the task of the connection"
            assert await say(link, "GET k") == "v"
            assert taken == ["GET k"], "a refused read is left to that task"


@pytest.mark.slow
@virtual()
async def test_a_step_is_executed_here_if_this_node_coordinates_its_key_and_has_no_other(taken):
    async with ports() as (cluster, connect):
        own = await key_with(cluster, lambda owners: owners[0] == "n1")
        other = await key_with(cluster, lambda owners: owners[0] != "n1")
        links = await opened(connect, 20)
        taken.clear()
        assert [await say(links[0], f"INCR {key}") for key in (own, other, own)] == [1, 1, 2]
        assert (await say(links[0], f"LPUSH {own} a")).text.startswith("WRONGTYPE")
        assert taken == [f"INCR {other}"]
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.02, 0.02)
        before = await requests_at(cluster)
        found = await at_once(links, [f"INCR {own}"] * 20)
        assert sorted(answer for answer, _ in found) == [*range(3, 23)]
        assert await requests_at(cluster) - before == 2, "the others share the next step"
        taken.clear()
        assert (await say(links[0], f"INCR {own}"), taken) == (23, [])


@pytest.mark.slow
@virtual()
async def test_a_step_is_sent_again_only_if_it_never_began(monkeypatch):
    async with ports() as (cluster, connect):
        key = await key_with(cluster, lambda owners: owners[0] == "n1")
        (link,) = await opened(connect, 1)
        with refusing_all_requests(cluster["n1"]):
            assert await say(link, f"INCR {key}") == 1
        with monkeypatch.context() as patch:
            patch.setattr(local_requests, "_outcomes", lambda *_: [Timeout("perhaps")])
            assert (await say(link, f"INCR {key}")).text == f"ERR perhaps (chain {link.chain:x})"
        assert await say(link, f"INCR {key}") == 3, "the step that timed out has counted once"


@pytest.mark.slow
@virtual()
async def test_of_several_writes_only_those_that_never_began_are_sent_again(monkeypatch):
    """The node has no client either, which must not make it deny the write that it has done."""

    async def no_driver():
        raise Unavailable("no client")

    def failing(request, reply):
        written, _, _ = outcomes(request, reply)
        for call in request.calls:
            call.has_all = False
        return [written, Timeout("perhaps"), ELSEWHERE]

    outcomes = local_requests._outcomes
    monkeypatch.setattr(local_requests, "_outcomes", failing)
    monkeypatch.setattr(OwnDriver, "driver", lambda _: no_driver())
    async with ports() as (cluster, connect):
        (link,), before = await opened(connect, 1), await requests_at(cluster)
        answers = await link.ask([["SET", key, "v"] for key in "abca"], 9)
        texts = [getattr(answer, "text", answer).partition(" (chain")[0] for answer in answers]
        failed = "ERR this command has failed, but others of its pipeline may be done: CLUSTERDOWN"
        assert texts == ["OK", "ERR perhaps", f"{failed} no client", "OK"]
        assert await requests_at(cluster) - before == 1


@pytest.mark.slow
@virtual()
async def test_a_port_that_stops_answers_what_is_under_way():
    async with ports() as (cluster, connect):
        idle, busy = await opened(connect, 2)
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.3, 0.3)
        await busy.send(["SET", "k", "v"])
        await trio.sleep(0.05)
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.stop, "n1")
            assert await busy.receive() == "OK"
            for link in (idle, busy):
                with pytest.raises(ConnectionLost, match="has closed it"):
                    await link.receive()
            assert trio.current_time() - began < 1.5


@pytest.mark.slow
@virtual()
async def test_an_error_ends_only_its_connection(monkeypatch):
    async with ports() as (cluster, connect):
        links = await opened(connect, 3)
        monkeypatch.setattr(fast_path, "replaced", lambda *_: 1 / 0)
        monkeypatch.setattr(fast_path, "cell_of", lambda *_: 1 / 0)
        for link, line in zip(links, ("SET k v EX 9", "TTL k"), strict=False):
            with pytest.raises(ConnectionLost):
                await say(link, line)
        assert await say(links[2], "GET k") is None
        assert sum("ZeroDivisionError" in line for line in cluster.log) >= 1


@pytest.mark.slow
@virtual()
async def test_identities_and_passwords_count_as_for_other_commands(taken):
    async with ports(1) as (cluster, connect):
        authority = cluster["n1"].node._wiring.access_control.authority
        authority.put_in_force(rules())
        link = await connect("n1")
        for name, line, start in (
            ("some", "SET own:k v", "OK"),
            ("some", "GET own:k", "v"),
            ("some", "GET k", "NOPERM"),
            ("some", "SET k v", "NOPERM"),
            ("reader", "SET own:k w", "NOPERM"),
            ("writer", "GET own:k", "NOPERM"),
            ("writer", "SET own:k w GET", "NOPERM"),
            ("writer", "APPEND own:k w", "NOPERM"),
            ("some", "APPEND k w", "NOPERM"),
            ("all", "GET own:k", "v"),
        ):
            await say(link, f"AUTH {name}")
            answer = await say(link, line)
            assert getattr(answer, "text", answer).startswith(start)
            assert (taken[-1] == line) == (start == "NOPERM")
        authority.put_in_force(rules("reader"))
        assert (await say(link, "GET own:k")).text.startswith("NOAUTH")


@pytest.mark.slow
@virtual()
async def test_the_first_command_after_a_password_has_the_limits_of_a_known_client():
    async with ports(1) as (cluster, connect):
        cluster["n1"].node._wiring.access_control.authority.put_in_force(rules())
        link = await connect("n1")
        await say(link, "AUTH all")
        assert await say(link, "HMGET h" + " field" * 20) == [None] * 20


async def test_a_poller_takes_a_new_connection_under_the_number_of_a_closed_one():
    poller = SocketPoller()
    with socket.create_server(("127.0.0.1", 0)) as server:
        for _ in range(2):
            with socket.create_connection(server.getsockname()) as far:
                near = TcpStream(server.accept()[0])
                poller.add(near)
                far.send(b"x")
                assert await poller.wait() == [near]
                near.close()
    poller.remove(near)
    poller.close()
