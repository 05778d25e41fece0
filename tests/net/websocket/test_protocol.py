"""The server side of a websocket, against a library that implements the whole protocol."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from wsproto.frame_protocol import FrameProtocol, Opcode

from cluster.net.websocket.protocol import ServerWebSocket
from tests.kit.memory import retained_bytes

LIMIT = 1 << 20
SIZES = st.one_of(st.integers(0, 130), st.sampled_from([4096, 4097, 65535, 65536]))


def accepted(control_frames_max=1000):
    return ServerWebSocket(LIMIT, control_frames_max)


def received(websocket, data):
    """Return all messages in these bytes, over as many slices as necessary."""
    messages = websocket.receive(data)
    while websocket.has_more:
        messages += websocket.receive(b"")
    return messages


@st.composite
def streams(draw):
    """Draw frames of a client, of all valid kinds, with their contents.

    Returns the bytes, the offsets at which to cut them, the messages, and the payloads of the
    pings.
    """
    side = FrameProtocol(client=True, extensions=[])
    data, messages, pings = b"", [], []
    for number in range(draw(st.integers(1, 6))):
        payload = (bytes([number]) + bytes(range(256)) * 257)[: draw(SIZES)]
        kind = draw(st.sampled_from(["whole", "whole", "pieces", "ping", "pong"]))
        if kind == "whole":
            data += side.send_data(payload, fin=True)
            messages.append(payload)
        elif kind == "pieces":
            data += side.send_data(payload, fin=False)
            if draw(st.booleans()):
                data += side.ping(b"between")
                pings.append(b"between")
            data += side.send_data(payload[:7], fin=True)
            messages.append(payload + payload[:7])
        else:
            data += getattr(side, kind)(payload[:100])
            pings += [payload[:100]] if kind == "ping" else []
    cuts = sorted(draw(st.lists(st.integers(0, len(data)), max_size=6)))
    return data, cuts, messages, pings


@pytest.mark.slow
@given(streams())
def test_messages_and_pings_arrive_however_the_bytes_are_cut(stream):
    data, cuts, messages, pings = stream
    websocket, found = accepted(), []
    for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True):
        found += received(websocket, data[start:end])
    assert found == messages
    assert not websocket.ended
    assert not websocket.is_in_message
    client = FrameProtocol(client=True, extensions=[])
    client.receive_bytes(bytes(websocket.outgoing))
    answers = [(frame.opcode, bytes(frame.payload)) for frame in client.received_frames()]
    assert answers == [(Opcode.PONG, ping) for ping in pings]


@pytest.mark.parametrize(
    ("junk", "code"),
    [
        (b"\xff\xff\xff\xff", 1002),  # reserved bits and an unknown opcode
        (b"\x82\x05plain", 1002),  # not masked
        (b"\x80\x80" + bytes(4), 1002),  # a continuation of nothing
        (b"\x88\x81" + bytes(4) + b"\x01", 1002),  # a close frame of one byte
        # Close frames with codes that must not be sent:
        *((b"\x88\x82" + bytes(4) + code.to_bytes(2), 1002) for code in (999, 1005, 2999, 5000)),
        (b"\x89\xfe\x00\xc8" + bytes(204), 1002),  # a ping of 200 bytes
        (b"\x81\x84" + bytes(4) + b"text", 1003),  # a text message
        (b"\x82\xff" + (LIMIT + 1).to_bytes(8, "big"), 1009),  # announces too many bytes
    ],
)
def test_a_protocol_violation_closes_the_websocket_with_its_code(junk, code):
    websocket = accepted()
    before = FrameProtocol(client=True, extensions=[]).send_data(b"before", fin=True)
    assert websocket.receive(before + junk) == [b"before"]
    assert websocket.is_broken
    assert f"({code})" in websocket.ended
    assert int.from_bytes(websocket.outgoing[2:4], "big") == code
    assert websocket.receive(before) == [], "nothing that follows counts"


def test_pings_beyond_the_allowance_end_it():
    websocket = accepted(control_frames_max=2)
    ping = FrameProtocol(client=True, extensions=[]).ping(b"")
    websocket.receive(ping * 2)
    assert not websocket.ended
    websocket.receive(ping)
    assert "too many pings" in websocket.ended


@pytest.mark.slow
def test_a_frame_in_tiny_parts_takes_little_more_than_its_bytes():
    websocket, size = accepted(), 100_000
    frame = FrameProtocol(client=True, extensions=[]).send_data(bytes(size), fin=True)
    before = retained_bytes(websocket)
    for at in range(0, size, 2):
        assert websocket.receive(frame[at : at + 2]) == []
    assert retained_bytes(websocket) - before < 1.5 * size
    assert websocket.receive(frame[size:]) == [bytes(size)]
