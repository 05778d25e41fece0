"""The client's websocket, against a library that implements the whole protocol."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from wsproto import ConnectionType, WSConnection
from wsproto.events import (
    AcceptConnection,
    BytesMessage,
    CloseConnection,
    Ping,
    Pong,
    Request,
    TextMessage,
)

from cluster.net.websocket.dialled_opening import ClientWebSocket

LIMIT = 100_000
SIZES = (0, 1, 125, 126, 127, 4096, 4099, 65_535, 65_536, LIMIT)


def taken(client):
    """Remove and return the bytes that the client wants to send."""
    data = bytes(client.outgoing)
    client.outgoing.clear()
    return data


def connected(seed=1, limit=LIMIT):
    client = ClientWebSocket("n1:7946", random.Random(seed), limit)
    server = WSConnection(ConnectionType.SERVER)
    server.receive_data(taken(client))
    (request,) = server.events()
    assert isinstance(request, Request)
    assert request.host == "n1:7946"
    assert client.receive(server.send(AcceptConnection())) == []
    assert client.is_open
    return client, server


@pytest.mark.parametrize("size", [0, 125, 126, 65_535, 65_536])
def test_only_a_message_that_looks_like_http_is_masked(size):
    """Every other message has a mask of four zero bytes, which changes nothing."""
    client, server = connected(limit=1 << 17)
    for message, is_masked in ((b"x" * size, False), (b"GET / HTTP/1.1" + b"x" * size, True)):
        frame = client.framed(message)
        assert frame.endswith(bytes(4) + message) != is_masked
        server.receive_data(frame)
        assert b"".join(event.data for event in server.events()) == message


@pytest.mark.slow
@given(st.lists(st.sampled_from(SIZES), max_size=4), st.integers(0, 2**32), st.data())
def test_messages_go_and_come_however_the_bytes_are_cut(sizes, seed, data):
    client, server = connected(seed)
    messages = [random.Random(size).randbytes(size) for size in sizes]
    for message in messages:
        server.receive_data(client.framed(message))
    got = b"".join(event.data for event in server.events())
    assert got == b"".join(messages)

    stream = b"".join(server.send(BytesMessage(data=message)) for message in messages)
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=5)))
    found = []
    for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        found += client.receive(stream[start:end])
    assert found == messages
    assert not client.ended


@pytest.mark.slow
@given(st.lists(st.integers(1, 500), min_size=2, max_size=4))
def test_a_message_in_pieces_is_one_and_pings_may_come_between(sizes):
    client, server = connected()
    found = []
    for size in sizes:
        found += client.receive(server.send(BytesMessage(b"x" * size, message_finished=False)))
        found += client.receive(server.send(Ping(b"there?")))
        server.receive_data(taken(client))
        assert list(server.events()) == [Pong(b"there?")]
    found += client.receive(server.send(BytesMessage(b"", message_finished=True)))
    assert found == [b"x" * sum(sizes)]


def test_messages_before_a_close_are_delivered_and_its_reason_is_kept():
    client, server = connected()
    last = server.send(BytesMessage(b"goodbye")) + server.send(CloseConnection(1001, "it stops"))
    assert client.receive(last) == [b"goodbye"]
    assert client.ended == "closed by the other side (1001): it stops"
    server.receive_data(taken(client))
    assert [type(event) for event in server.events()] == [CloseConnection]
    assert client.receive(b"\x82\x01x") == [], "a message after the close is dropped"


@pytest.mark.parametrize(
    ("event", "code", "words"),
    [
        (TextMessage("text"), 1003, "binary"),
        (BytesMessage(bytes(LIMIT + 1)), 1009, "100001 bytes"),
    ],
)
def test_a_text_or_oversized_message_closes_the_websocket(event, code, words):
    client, server = connected()
    client.receive(server.send(event))
    assert words in client.ended
    server.receive_data(taken(client))
    assert [closed.code for closed in server.events()] == [code]


def test_pieces_over_the_limit_together_end_it():
    client, server = connected()
    for _ in range(3):
        client.receive(server.send(BytesMessage(bytes(LIMIT // 2), message_finished=False)))
    assert "at most 100000 bytes are accepted" in client.ended


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\nhello", "HTTP status 200"),
        (b"HTTP/1.1 503 Service Unavailable\r\n\r\n9 are open here\n", "refused: 9 are open here"),
        (b"HTTP/1.1 101 Yes\r\nSec-WebSocket-Accept: x\r\n\r\n", "HTTP status 101"),
        (b"\x16\x03\x01 something else altogether", "not HTTP"),
        (b"HTTP/1.1 200 OK\r\n" + b"x" * 20_000, "too long"),
    ],
)
def test_a_failed_upgrade_ends_the_websocket_with_a_reason(answer, words):
    client = ClientWebSocket("n1:7946", random.Random(1), LIMIT)
    assert client.receive(answer) == []
    assert words in client.ended
    assert not client.is_open


@pytest.mark.slow
@given(st.binary(max_size=300))
def test_noise_raises_nothing(noise):
    client, _ = connected()
    for message in client.receive(noise):
        assert message in noise


def test_a_refusal_may_come_in_parts():
    client = ClientWebSocket("n1:7946", random.Random(1), LIMIT)
    assert client.receive(b"HTTP/1.1 503 Full\r\nContent-Length: 8\r\n\r\n") == []
    assert not client.ended
    client.receive(b"no room\n")
    assert client.ended == "refused: no room"
