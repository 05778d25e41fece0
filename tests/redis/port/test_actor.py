"""The port for Redis clients, over real sockets: an error ends only its own connection."""

import re
import socket
from contextlib import asynccontextmanager

import pytest
import redis
import trio
from redis.backoff import NoBackoff
from redis.retry import Retry

from actors import ChildSpec
from cluster.config.redis_ports import PortKind
from cluster.core.identity.proofs import digest_of
from cluster.core.types import Level
from cluster.gateway.access.client_slots import ClientSlots
from cluster.gateway.own_client import OwnDriver
from cluster.net.tcp.bind import bound_address
from cluster.net.tls.certificates import Certificates
from cluster.redis.port import actor, pipelines
from cluster.redis.port.actor import RedisActor
from cluster.redis.port.command_log import CommandLog
from cluster.redis.port.handlers import Services
from cluster.redis.port.keyspace import Keyspace
from cluster.redis.port.ordered import OrderedAccess
from cluster.redis.port.port import SocketPort, open_resp
from cluster.redis.port.publisher import Publisher
from cluster.redis.port.records.store import RecordStore
from cluster.redis.port.reports.server import Reports
from cluster.redis.port.scripts import Scripts
from cluster.redis.port.transactions.execution import Transactions
from cluster.services.messages.front_door import Drain, GetClients
from tests.client.kit.fake_cluster import town_of
from tests.cluster.kit.memory_cluster import generator
from tests.gateway.kit.fake_node import WALL_MS, fake_node
from tests.gateway.kit.identities import known
from tests.kit.certificates import local_files
from tests.redis.port.talk import requests_to

VALUE_MAX = 1000


@asynccontextmanager
async def port(connections_max=10, certificates=None, identities=None, request_max=256 << 20):
    """Run a node with a Redis port and fake nodes behind it; yields a function that connects."""
    async with town_of("websocket", 1) as town:
        listener = (await open_resp("127.0.0.1:0"))[0]
        address = bound_address(listener)

        def children(made):
            def actor():
                node = made[0]
                client = OwnDriver(lambda: town.addresses[0], 30.0)
                local = requests_to(node.context.refs.replicator, 30.0)
                # The keys are in the town
                local.begin = local.begin_alone = lambda call, *_: call.elsewhere()
                store = RecordStore(client.driver, 30.0, Level.QUORUM, Level.QUORUM, local, None)
                rng = generator(1)
                publisher = Publisher(node.control._node, node.control.channels, store)
                scripts = Scripts(store, rng)
                services = Services(
                    store=store,
                    keyspace=Keyspace(store, "n1", None, 256, rng),
                    access_control=node.control.access_control,
                    publisher=publisher,
                    scripts=scripts,
                    ordered=OrderedAccess(node.context, scripts, publisher, "none"),
                    reports=Reports(store, CommandLog(node.context), trio.current_time),
                    value_max=VALUE_MAX,
                    request_max=request_max,
                    wall_ms=lambda: WALL_MS,
                )
                return RedisActor(
                    services,
                    Transactions(services, node.registry, rng, may_fill=lambda: False),
                    client,
                    {PortKind.ALL: SocketPort([listener])},
                    registry=node.registry,
                    places=ClientSlots("n1", connections_max, node.control.access_control.usages),
                    connections_max=connections_max,
                    certificates=certificates,
                )

            return (ChildSpec("resp", actor),)

        async def connect():
            host, _, number = address.rpartition(":")
            return await trio.open_tcp_stream(host, int(number))

        with listener:
            async with fake_node(children, identities) as node:
                connect.node = node
                yield connect


async def rest_of(stream):
    return b"".join([chunk async for chunk in stream])


@pytest.mark.slow
async def test_malformed_input_ends_its_connection_with_the_error_of_redis():
    async with port() as connect, await connect() as good:
        for data, error in (
            (b"*1\r\n:1\r\n", b"-ERR Protocol error: expected '$', got ':'\r\n"),
            (b"*1\r\n$2000000000\r\n", b"-ERR Protocol error: invalid bulk length"),
            (b'GET "a\r\n', b"-ERR Protocol error: unbalanced quotes in request\r\n"),
        ):
            async with await connect() as bad:
                await bad.send_all(b"PING\r\n" + data)
                answer = await rest_of(bad)
                assert answer.startswith(b"+PONG\r\n" + error)
        await good.send_all(b"SET k v\r\nGET k\r\n")
        assert await good.receive_some() == b"+OK\r\n$1\r\nv\r\n"


async def test_a_client_that_sends_no_more_gets_its_answers():
    async with port() as connect, await connect() as stream:
        await stream.send_all(b"SET k v\r\nGET k\r\nQUIT\r\nPING\r\n")
        await stream.send_eof()
        assert await rest_of(stream) == b"+OK\r\n$1\r\nv\r\n+OK\r\n"


async def test_the_connected_clients_are_told():
    """The actor lists each client with its identity, until that client closes its connection."""
    async with port(identities=known("all", "some")) as connect, await connect() as first:
        resp = connect.node.context.refs.resp
        await first.send_all(b"AUTH all\r\n")
        await first.receive_some()
        async with await connect() as second:
            await second.send_all(b"PING\r\n")
            await second.receive_some()
            found = await resp.ask(GetClients(), timeout_s=30)
            assert [each.identity for each in found] == ["", "all"]
            host, number = first.socket.getsockname()
            assert found[1].address == f"{host}:{number}"
            assert {(each.in_flight, each.protocol) for each in found} == {(0, "redis")}
        while len(await resp.ask(GetClients(), timeout_s=30)) > 1:
            await trio.lowlevel.checkpoint()


async def test_a_node_that_stops_refuses_clients_whose_connections_it_ends():
    async def move(connect, stream):
        assert await rest_of(stream) == b""
        with pytest.raises(OSError, match="all attempts to connect"):
            await connect()
        await stream.aclose()

    async with port() as connect, trio.open_nursery() as nursery:
        stream = await connect()
        await stream.send_all(b"PING\r\n")
        await stream.receive_some()
        nursery.start_soon(move, connect, stream)
        await connect.node.context.refs.resp.ask(Drain(), timeout_s=30)


async def test_connections_beyond_the_limit_are_told_so():
    async with port(connections_max=1) as connect, await connect() as first:
        await first.send_all(b"PING\r\n")
        await first.receive_some()
        async with await connect() as second:
            assert await rest_of(second) == actor.MAX_CLIENTS
        await first.send_all(b"PING\r\n")
        assert await first.receive_some() == b"+PONG\r\n"


async def test_browsers_and_tls_get_no_answer():
    async with port() as connect:
        for data in (b"POST / HTTP/1.1\r\nHost: x\r\n\r\n", b"\x16\x03\x01\x00\xa5\x01"):
            async with await connect() as stream:
                await stream.send_all(data)
                assert await rest_of(stream) == b""


@pytest.mark.slow
async def test_a_client_that_reads_nothing_holds_up_nobody():
    async with port() as connect, await connect() as deaf, await connect() as good:
        await good.send_all(b"SET k " + b"x" * 900 + b"\r\n")
        await good.receive_some()

        async def ask_on():
            while True:
                await deaf.send_all(b"GET k\r\n" * 1000)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask_on)
            for _ in range(50):
                await good.send_all(b"GET k\r\n")
                assert (await good.receive_some()).startswith(b"$900\r\n")
            nursery.cancel_scope.cancel()


def narrow(stream):
    """Let the kernel hold few bytes for a client."""
    for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
        stream.setsockopt(socket.SOL_SOCKET, option, 128 * 1024)


def echoes(count):
    """Return a pipeline and its answers. Its values look like the start of TLS."""
    words = [b"%06d" % number + b"\x16\x03" * 497 for number in range(count)]
    answers = [b"$1000\r\n%b\r\n" % word for word in words]
    return b"".join(b"*2\r\n$4\r\nECHO\r\n" + each for each in answers), b"".join(answers)


@pytest.mark.slow
async def test_a_pipeline_is_answered_though_its_client_reads_only_at_the_end():
    commands, answers = echoes(16_000)
    async with port() as connect, await connect() as stream:
        narrow(stream)
        await stream.send_all(commands + b"QUIT\r\n")
        assert await rest_of(stream) == answers + b"+OK\r\n"


@pytest.mark.slow
async def test_a_client_subscribes_while_it_reads_no_messages(monkeypatch):
    """Celery subscribes to each result before it sends the task, and reads only at the end."""
    channels = []

    async def prepare(publisher):
        channels.append(publisher.channels)

    monkeypatch.setattr(Publisher, "prepare_to_listen", prepare)
    async with port() as connect, await connect() as stream:
        narrow(stream)
        for name, size_bytes in ((b"a", 16 << 20), (b"b", 1), (b"c", 1)):
            await stream.send_all(b"SUBSCRIBE %b\r\n" % name)
            while not (channels and channels[0].deliver(name, bytes(size_bytes))):
                await trio.lowlevel.checkpoint()
        await stream.send_all(b"QUIT\r\n")
        heard = re.findall(rb"[a-zOK]+", await rest_of(stream))
        assert b" ".join(heard) == (
            b"subscribe a message a subscribe b message b subscribe c message c OK"
        )


async def test_a_value_may_begin_like_tls():
    async with port() as connect, await connect() as stream:
        await stream.send_all(b"PING\r\n*2\r\n$4\r\nECHO\r\n$2\r\n")
        await stream.receive_some()
        await stream.send_all(b"\x16\x03\r\n")
        assert await stream.receive_some() == b"$2\r\n\x16\x03\r\n"


@pytest.mark.slow
async def test_a_pipeline_without_room_ends_with_the_reason(monkeypatch):
    monkeypatch.setattr(actor, "OVERRUN_S", 60.0)
    monkeypatch.setattr(actor, "LINGER_S", 60.0)
    monkeypatch.setattr(pipelines, "STUCK_S", 0.0)
    commands, answers = echoes(30_000)
    async with port(request_max=400_000) as connect:
        async with await connect() as stream:
            narrow(stream)
            await stream.send_all(commands)
            first, _, reason = (await rest_of(stream)).partition(b"-ERR ")
        assert first.endswith(b"\r\n")
        assert answers.startswith(first)
        assert reason.startswith(b"more than 400000 bytes of commands wait")
        ended = connect.node.registry.find(actor.ENDED_TOTAL).labels("overrun")
        while not ended.value:
            await trio.lowlevel.checkpoint()


async def test_a_large_command_takes_room_until_it_is_whole(monkeypatch):
    monkeypatch.setattr(actor, "KEPT_BYTES_MIN", 10)
    async with port() as connect, await connect() as stream, await connect() as other:
        await stream.send_all(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$900\r\n" + b"x" * 400)
        await other.send_all(b"PING\r\n")
        assert await other.receive_some() == b"+PONG\r\n"
        await stream.send_all(b"x" * 500 + b"\r\nSTRLEN k\r\n")
        answers = b""
        while not answers.endswith(b":900\r\n"):
            answers += await stream.receive_some()
        assert answers == b"+OK\r\n:900\r\n"


@pytest.mark.slow
async def test_a_client_that_does_not_authenticate_in_time_is_disconnected(monkeypatch):
    async with port(identities=known()) as connect, await connect() as good:
        await good.send_all(b"AUTH all\r\n")
        assert await good.receive_some() == b"+OK\r\n"
        monkeypatch.setattr(actor, "UNKNOWN_S", 0.0)
        async with await connect() as stranger:
            assert await rest_of(stranger) == b""
        await good.send_all(b"PING\r\n")
        assert await good.receive_some() == b"+PONG\r\n"


async def test_a_refused_identity_leaves_the_connection_its_place():
    more = "".join(
        f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\nscopes = ["read"]\n'
        "connections_max = 1\n"
        for name in ("one", "two")
    )
    async with (
        port(identities=known(more=more)) as connect,
        await connect() as first,
        await connect() as second,
        await connect() as third,
    ):
        for stream, name, answer in (
            (first, b"one", b"+OK"),
            (second, b"two", b"+OK"),
            (second, b"one", b"-TRYAGAIN identity one has 1 connections"),
            (third, b"two", b"-TRYAGAIN identity two has 1 connections"),
        ):
            await stream.send_all(b"AUTH " + name + b"\r\n")
            assert (await stream.receive_some()).startswith(answer)


@pytest.mark.slow
async def test_clients_speak_tls_where_the_node_does():
    files = local_files()
    async with port(certificates=Certificates(files, "required")) as connect:
        async with await connect() as plain:
            await plain.send_all(b"PING\r\n")
            assert await rest_of(plain) == actor.SPEAKS_TLS
            host, number = plain.socket.getpeername()
        tls = {"host": host, "port": number, "ssl": True, "ssl_ca_certs": files.ca}
        tls["retry"] = Retry(NoBackoff(), 0)
        shown = {"ssl_certfile": files.cert, "ssl_keyfile": files.key}

        def use():
            with redis.Redis(**tls, **shown) as client:
                assert client.set("k", "v" * 900)
                names = [f"{number:01000}" for number in range(12)]  # one record, two reads
                assert client.mget(["k", *names]) == [b"v" * 900, *[None] * 12]
                with client.pipeline(transaction=False) as pipeline:
                    for _ in range(500):
                        pipeline.get("k")
                    assert pipeline.execute() == [b"v" * 900] * 500
            with redis.Redis(**tls) as stranger, pytest.raises(redis.ConnectionError):
                stranger.ping()

        await trio.to_thread.run_sync(use)


async def test_strangers_cannot_keep_clients_out(monkeypatch):
    monkeypatch.setattr(actor, "USUAL_S", 0.0)
    async with (
        port(connections_max=2, identities=known()) as connect,
        await connect() as good,
        await connect() as stranger,
    ):
        await good.send_all(b"AUTH all\r\n")
        assert await good.receive_some() == b"+OK\r\n"
        await stranger.send_all(b"PING\r\n")
        assert (await stranger.receive_some()).startswith(b"-NOAUTH")
        async with await connect() as newcomer:
            assert await rest_of(stranger) == b""
            await newcomer.send_all(b"PING\r\n")
            assert (await newcomer.receive_some()).startswith(b"-NOAUTH")
        await good.send_all(b"PING\r\n")
        assert await good.receive_some() == b"+PONG\r\n"
