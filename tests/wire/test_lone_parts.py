"""The frame of a lone part is an ordinary one, and its reader accepts no more than `Codec`."""

from contextlib import suppress

from hypothesis import given
from hypothesis import strategies as st

from cluster.core.messages.ordered import OrderedPart
from cluster.errors import ProtocolError
from cluster.wire.client_messages import FrameHeader, RingRequest
from cluster.wire.codec import Codec
from cluster.wire.lone_parts import frame_of, part_in

CODEC = Codec()
EMPTY = FrameHeader(0, 0, 0)
NUMBERS = st.integers(0, 2**64 - 1)
PARTS = st.builds(OrderedPart, NUMBERS, NUMBERS, NUMBERS, NUMBERS, st.binary(max_size=300))


@given(PARTS)
def test_the_codec_writes_the_same_frame(part):
    assert frame_of(part) == CODEC.encode(EMPTY, [part], 0.0)
    assert part_in(frame_of(part)) == part


def test_other_frames_are_left_to_the_codec():
    part = OrderedPart(16, 1, 0, 1, b"part")
    for header, messages in (
        (FrameHeader(5, 0, 0), [part]),
        (EMPTY, [part, part]),
        (EMPTY, [RingRequest()]),
    ):
        assert part_in(CODEC.encode(header, messages, 0.0)) is None
    assert part_in(Codec("json").encode(EMPTY, [part], 0.0)) is None


def test_a_damaged_frame_is_read_only_if_the_codec_finds_the_same_part():
    frame = frame_of(OrderedPart(16, 2**40, 0, 1, b"part"))
    damaged = [frame + b"\0", *(frame[:at] for at in range(len(frame)))]
    for at in range(len(frame)):
        damaged += [frame[:at] + bytes([byte]) + frame[at + 1 :] for byte in range(256)]
    for each in damaged:
        decoded = None
        with suppress(ProtocolError):
            decoded = CODEC.decode(each, 0.0).messages
        assert (part := part_in(each)) is None or [part] == decoded
