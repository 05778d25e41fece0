"""The guarantees of every transport, on the real and on the simulated network."""

import contextlib
import functools

import attrs
import pytest
import trio

from cluster.errors import ConnectionLost, HandshakeRefused, ProtocolError
from cluster.net.dial_causes import DialCause, cause_of
from cluster.net.dialler_handshake import DialledSelfError, DuplicateNodeIdError
from cluster.net.handshake import HELLO_BYTES_MAX, accept_handshake, dial_handshake
from cluster.net.interface import CLOSE_TIMEOUT_S
from cluster.net.signs import Sign
from cluster.wire.client_messages import FrameHeader, RingRequest
from cluster.wire.codec import Codec
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import LocalNode, client_hello, judge
from tests.net.worlds import (
    DIAL_S,
    KINDS,
    LIMITS,
    MemoryWorld,
    World,
    connected,
    echo,
    hold,
    never,
    run_in,
    serving,
    start,
)

FRAME_BYTES = 64 * 1024
AT_NIGHT = ("plugged", "encrypted relayed")
CASES = [pytest.param(kind, marks=[pytest.mark.nightly] * (kind in AT_NIGHT)) for kind in KINDS]


def contract(check):
    """Make a test for every kind of network out of `async def check(world)`."""

    @pytest.mark.parametrize("kind", CASES)
    def test(kind):
        run_in(kind, check)

    return test


@contract
async def test_frames_arrive_whole_and_in_order(world: World):
    frames = [bytes([n]) * size for n, size in enumerate((0, 1, 125, 126, 65_536, 1024 * 1024))]
    async with (
        serving(world, echo) as address,
        world.client.dial(address, timeout_s=DIAL_S) as connection,
    ):
        assert connection.remote == address
        for frame in frames:
            await connection.send(frame)
        assert [await connection.receive() for _ in frames] == frames


@contract
async def test_frames_sent_before_closing_are_received(world: World):
    endings = []

    async def collect(connection):
        frames = []
        try:
            while True:
                frames.append(await connection.receive())
        except ConnectionLost as lost:
            endings.append((frames, str(lost)))
            done.set()
            raise

    done = trio.Event()
    async with serving(world, collect) as address:
        async with world.client.dial(address, timeout_s=DIAL_S) as connection:
            await connection.send(b"one")
            await connection.send(b"two")
            await connection.aclose("had enough")
            with pytest.raises(ConnectionLost, match="had enough"):
                await connection.receive()
            with pytest.raises(ConnectionLost, match="had enough"):
                await connection.send(b"three")
            await connection.aclose("again")
        await done.wait()
    ((frames, reason),) = endings
    assert frames == [b"one", b"two"]
    assert "had enough" in reason
    assert world.errors == []


@contract
async def test_a_handler_that_returns_closes(world: World):
    async def answer(connection):
        await connection.send(b"answer")

    async with (
        serving(world, answer) as address,
        world.client.dial(address, timeout_s=DIAL_S) as connection,
    ):
        assert await connection.receive() == b"answer"
        with pytest.raises(ConnectionLost, match=address.split(":")[0]):
            await connection.receive()
        with pytest.raises(ConnectionLost):
            await connection.send(b"late")


@pytest.mark.slow
@contract
async def test_to_close_ends_a_receive_of_another_task_at_once(world: World):
    ended = []

    async def receive(connection):
        with pytest.raises(ConnectionLost, match="had enough"):
            await connection.receive()
        ended.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        address = await start(nursery, world, never)
        async with (
            world.client.dial(address, timeout_s=DIAL_S) as connection,
            trio.open_nursery() as receiving,
        ):
            receiving.start_soon(receive, connection)
            for _ in range(10):
                await trio.lowlevel.checkpoint()
            await connection.aclose("had enough")
            closed_at = trio.current_time()
        nursery.cancel_scope.cancel()
    assert ended[0] <= closed_at


@contract
async def test_a_failing_handler_ends_only_its_connection(world: World):
    async def fragile(connection):
        while True:
            frame = await connection.receive()
            if frame == b"bad":
                raise ProtocolError("Write.keys: missing")
            if frame == b"bug":
                raise ZeroDivisionError
            await connection.send(frame)

    async with serving(world, fragile) as address:
        dial = functools.partial(world.client.dial, address, timeout_s=DIAL_S)
        async with dial() as one, dial() as two, dial() as three:
            await one.send(b"bad")
            with pytest.raises(ConnectionLost, match=r"Write\.keys: missing"):
                await one.receive()
            await two.send(b"bug")
            with pytest.raises(ConnectionLost, match="internal error"):
                await two.receive()
            await three.send(b"fine")
            assert await three.receive() == b"fine"
    assert [type(error) for _, error in world.errors] == [ProtocolError, ZeroDivisionError]


@contract
async def test_a_dial_that_fails_says_why(world: World):
    for address, reason, cause in (
        (world.nowhere, "[Rr]efused", DialCause.NOT_LISTENING),
        (world.unresolvable, "name", DialCause.OTHER),
        ("nonsense", "host:port", DialCause.OTHER),
    ):
        with pytest.raises(ConnectionLost, match=reason) as caught:
            async with world.client.dial(address, timeout_s=DIAL_S):
                raise AssertionError("connected")
        assert address in str(caught.value)
        assert cause_of(caught.value) is cause


@pytest.fixture
def impatient_closing(monkeypatch):
    """Wait only briefly for the farewell of a server that never reads."""
    for module in ("connection", "link_connection"):
        monkeypatch.setattr(f"cluster.net.websocket.{module}.CLOSE_TIMEOUT_S", 0.05)


@pytest.mark.slow
@pytest.mark.usefixtures("impatient_closing")
@contract
async def test_the_error_of_the_dialler_comes_through_unchanged(world: World):
    async with serving(world, never) as address:
        with pytest.raises(KeyError, match="mine"):
            async with world.client.dial(address, timeout_s=DIAL_S):
                raise KeyError("mine")
        with trio.CancelScope() as scope:
            async with world.client.dial(address, timeout_s=DIAL_S):
                scope.cancel()
                await trio.sleep_forever()
        assert scope.cancelled_caught


@contract
async def test_a_bound_address_is_refused_and_named(world: World):
    async with serving(world, echo) as address:
        with pytest.raises(OSError, match=f"cannot listen on {address}: address already in use"):
            await world.server.serve(address, echo)


@pytest.mark.slow
@contract
async def test_a_stopped_server_frees_its_address_and_tells(world: World):
    async with trio.open_nursery() as outer:
        async with trio.open_nursery() as nursery:
            address = await start(nursery, world, never)
            connection = await outer.start(hold, world, address)
            nursery.cancel_scope.cancel()
        with pytest.raises(ConnectionLost):
            await connection.receive()
        await outer.start(functools.partial(world.server.serve, address, echo))
        async with world.client.dial(address, timeout_s=DIAL_S) as again:
            await again.send(b"x")
            assert await again.receive() == b"x"
        outer.cancel_scope.cancel()


@pytest.mark.slow
@contract
async def test_a_sender_waits_and_an_interrupted_send_drops_the_connection(world: World):
    drained = []

    async def late(connection):
        await go.wait()
        try:
            while True:
                drained.append(await connection.receive())
        finally:
            done.set()

    go, done = trio.Event(), trio.Event()
    sent = 0
    async with connected(world, late) as connection:
        with trio.move_on_after(0.3) as scope:
            while True:
                await connection.send(bytes(FRAME_BYTES))
                sent += 1
        assert scope.cancelled_caught
        with pytest.raises(ConnectionLost, match="interrupted"):
            await connection.send(b"more")
        go.set()
        await done.wait()
    assert sent * FRAME_BYTES < 32 * 1024 * 1024, "nothing held the sender back"
    assert len(drained) <= sent
    assert {len(frame) for frame in drained} <= {FRAME_BYTES}, "a frame arrived in part"


@contract
async def test_a_frame_over_the_limit_of_the_receiver_ends_the_connection(world: World):
    """Both ends name the close code 1009, "message too big", and the limit."""
    world.small_server(10_000)
    reasons = []

    async def handler(connection):
        try:
            await connection.receive()
        except ConnectionLost as lost:
            reasons.append(str(lost))
            raise

    async with connected(world, handler) as connection:
        with contextlib.suppress(ConnectionLost):  # the end may be reported early
            await connection.send(bytes(500_000))
        with pytest.raises(ConnectionLost, match=r"1009.*10000") as caught:
            await connection.receive()
        reasons.append(str(caught.value))
    assert len(reasons) == 2
    assert all("1009" in reason and "10000" in reason for reason in reasons)


@contract
async def test_a_frame_over_the_own_limit_is_our_mistake(world: World):
    async with connected(world, echo) as connection:
        with pytest.raises(ValueError, match="1048577 bytes"):
            await connection.send(bytes(LIMITS.frame_bytes_max + 1))
        await connection.send(b"still open")
        assert await connection.receive() == b"still open"


@pytest.mark.slow
@contract
async def test_connections_are_limited(world: World):
    async with trio.open_nursery() as nursery:
        address = await start(nursery, world, echo)
        for _ in range(LIMITS.connections_max):
            await nursery.start(hold, world, address)
        with pytest.raises(ConnectionLost, match=r"too many connections|no room"):
            async with world.client.dial(address, timeout_s=DIAL_S):
                raise AssertionError("one too many")
        assert world.server.turned_away["full"].value == 1
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@contract
async def test_closing_is_bounded_and_survives_cancellation(world: World):
    async with connected(world, never) as connection:
        started = trio.current_time()
        with trio.CancelScope() as scope:
            scope.cancel()
            await connection.aclose("bye")
        busy_s = 0 if isinstance(world, MemoryWorld) else DIAL_S
        assert trio.current_time() - started < CLOSE_TIMEOUT_S + 1 + busy_s
        with pytest.raises(ConnectionLost, match="bye"):
            await connection.receive()


# --------------------------------------------------------------------------- greeting


def node(node_id="n1", boot=7, **changes):
    mine = LocalNode(
        cluster="c",
        node_id=node_id,
        boot=boot,
        virtual_nodes=1024,
        replication_factor=3,
        value_max=1 << 20,
        frame_max=1 << 22,
        address=f"{node_id}:7946",
    )
    return attrs.evolve(mine, **changes)


class Acceptor:
    """A handler that greets, then records what it learned."""

    def __init__(self, mine, timeout_s=DIAL_S):
        self.mine, self.timeout_s, self.met = mine, timeout_s, []

    async def __call__(self, connection):
        ring = [1, [["n1", "n1:7946"]]]
        hello, given, codec = await accept_handshake(
            connection, lambda hello: judge(hello, self.mine, ring), FrameLimits(), self.timeout_s
        )
        self.met.append((hello, given, codec.name))
        await connection.receive()


@contract
async def test_greeting(world: World):
    acceptor = Acceptor(node())
    async with serving(world, acceptor) as address:
        for name, hello in (
            ("msgpack", node("n2").hello()),
            ("json", node("n2").hello()),
            ("json", client_hello((1 << 64) - 1)),
        ):
            async with world.client.dial(address, timeout_s=DIAL_S) as connection:
                given = await dial_handshake(connection, hello, Codec(name), DIAL_S)
            assert (given.node_id, given.boot, given.version) == ("n1", 7, 1)
            assert given.ring == [1, [["n1", "n1:7946"]]]
            assert acceptor.met.pop() == (hello, given, name)


@contract
async def test_a_refusal_is_told_on_both_sides(world: World):
    cases = (
        (node("n2", cluster="other").hello(), HandshakeRefused, "cluster 'c', not 'other'"),
        (node("n2", virtual_nodes=256).hello(), HandshakeRefused, "1024 virtual nodes, not 256"),
        (node("n1", boot=7).hello(), DialledSelfError, "myself"),
        (node("n1", boot=8).hello(), DuplicateNodeIdError, "taken"),
        (node("n2", version_min=9, version_max=9).hello(), HandshakeRefused, "version: 9 to 9"),
    )
    async with serving(world, Acceptor(node())) as address:
        for hello, kind, reason in cases:
            async with world.client.dial(address, timeout_s=DIAL_S) as connection:
                with pytest.raises(kind, match=reason) as caught:
                    await dial_handshake(connection, hello, Codec(), DIAL_S)
                assert isinstance(caught.value, kind)
                with pytest.raises(ConnectionLost):
                    await connection.receive()
            error = await world.next_error()
            assert isinstance(error, HandshakeRefused)
            assert reason in str(error)


@pytest.mark.slow
@contract
async def test_a_connection_that_does_not_begin_with_hello_is_closed_with_a_reason(world: World):
    codec = Codec()
    request = codec.encode(FrameHeader(0, 0, 0), [RingRequest()], 0)
    async with serving(world, Acceptor(node())) as address:
        for frame, reason in (
            (request, "RingRequest before Hello"),
            (b"\x95\x01", "ends early"),
            (b"GET /", "neither a msgpack nor a JSON frame"),
        ):
            async with world.client.dial(address, timeout_s=DIAL_S) as connection:
                await connection.send(frame)
                heard = []
                with pytest.raises(ConnectionLost) as caught:
                    await collect_reasons(connection, codec, heard)
                assert reason in "".join(heard) + str(caught.value)
            error = await world.next_error()
            assert isinstance(error, ProtocolError)
            assert reason in str(error)


@contract
async def test_frames_are_small_until_the_dialler_is_accepted(world: World):
    small, large = bytes(HELLO_BYTES_MAX), bytes(HELLO_BYTES_MAX + 1)
    cases = (small, "neither a msgpack nor a JSON frame"), (large, "16384 bytes")
    acceptor = Acceptor(node())
    async with serving(world, acceptor) as address:
        for frame, reason in cases:
            async with world.client.dial(address, timeout_s=DIAL_S) as connection:
                await connection.send(frame)
                with pytest.raises(ConnectionLost, match=reason):
                    await connection.receive()
        async with world.client.dial(address, timeout_s=DIAL_S) as connection:
            await dial_handshake(connection, client_hello(1), Codec(), DIAL_S)
            await connection.send(large)
            with pytest.raises(ConnectionLost) as caught:
                await connection.receive()
            assert "16384" not in str(caught.value), "the large frame is accepted now"


async def collect_reasons(connection, codec, heard):
    """Append the reason of each received message to `heard`, until the connection is lost."""
    while True:
        answer = codec.decode(await connection.receive(), 0)
        heard += [message.reason for message in answer.messages]


@pytest.mark.slow
@contract
async def test_silence_in_the_greeting_ends(world: World):
    async with connected(world, Acceptor(node(), timeout_s=0.1)) as connection:
        with pytest.raises(ConnectionLost, match="Hello within"):
            await connection.receive()
    async with connected(world, never) as connection:
        with pytest.raises(ConnectionLost, match="did not answer Hello"):
            await dial_handshake(connection, client_hello(1), Codec(), 0.1)


@contract
async def test_frames_from_send_now_and_send_arrive_in_order(world: World):
    frames = [bytes([n]) * size for n, size in enumerate((0, 1, 126, 65_536, 900_000, 3))]
    async with connected(world, echo) as connection:
        for frame in frames:
            if not connection.send_now(frame):
                await connection.send(frame)
            elif connection.has_unsent:
                await connection.flush()
                assert not connection.has_unsent
        assert [await connection.receive() for _ in frames] == frames


@contract
async def test_nothing_is_sent_now_on_a_connection_that_has_ended_or_beyond_the_limit(world: World):
    async with connected(world, echo) as connection:
        assert not connection.send_now(bytes(LIMITS.frame_bytes_max + 1))
        await connection.aclose("had enough")
        assert not connection.send_now(b"late")


@contract
async def test_pongs_and_receipts_are_signs_and_no_frames(world: World):
    async def acknowledge(connection):
        await connection.receive()
        connection.send_receipt()
        await echo(connection)

    async def receive():
        assert await connection.receive() == b"last"

    report, signs = trio.open_memory_channel(10)
    async with connected(world, acknowledge) as connection, trio.open_nursery() as nursery:
        connection.watch(report.send_nowait)
        nursery.start_soon(receive)
        assert connection.ping()
        assert await signs.receive() is Sign.PONG
        await connection.send(b"first")
        assert await signs.receive() is Sign.PROGRESS
        await connection.send(b"last")
