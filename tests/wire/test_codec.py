"""Frames: round trips, sizes, deadlines, what newer and older releases send, and recorded bytes."""

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.messages.operations import Failure, FailureCode, Read, Refused, Write, WriteReply
from cluster.errors import ProtocolError
from cluster.wire.client_messages import DEADLINE_FIELD, Frame, FrameHeader, RingRequest
from cluster.wire.codec import BUDGET_MS_MAX, KEPT_BYTES_MAX, Codec, codec_of
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import Reject
from cluster.wire.messages import MESSAGE_TYPES, MembersUpdate
from cluster.wire.node_family import NODE_FAMILY
from tests.wire.strategies import MESSAGES, TAGS, U64, objects

CODECS = {name: Codec(name) for name in ("msgpack", "json")}
HEADER = FrameHeader(0, 0, 0)
HEADERS = st.builds(FrameHeader, U64, U64, U64)


def both(test):
    return pytest.mark.parametrize("codec", CODECS.values(), ids=list(CODECS))(test)


@pytest.mark.slow
@both
@settings(max_examples=40, deadline=None)
@given(header=HEADERS, messages=st.lists(MESSAGES, max_size=4))
def test_round_trip(codec, header, messages):
    frame = codec.encode(header, messages, now=0.0)
    assert codec_of(frame) == codec.name
    decoded = codec.decode(frame, now=0.0)
    assert decoded.header == header
    assert len(decoded.messages) == len(messages)
    for got, sent in zip(decoded.messages, messages, strict=True):
        assert same(got, sent)


def same(got, sent):
    """Whether two messages are equal, types of values included. Deadlines end at one day."""
    if hasattr(sent, DEADLINE_FIELD):
        deadline = min(sent.deadline, BUDGET_MS_MAX / 1000)
        assert got.deadline == pytest.approx(deadline, abs=1e-6)
        sent = attrs.evolve(sent, deadline=got.deadline)
    return got == sent and repr(got) == repr(sent)


@pytest.mark.slow
@both
@pytest.mark.parametrize("message_type", MESSAGE_TYPES.values())
def test_every_message_is_covered(codec, message_type):
    @settings(max_examples=20, deadline=None)
    @given(message=objects(message_type))
    def check(message):
        (got,) = codec.decode(codec.encode(HEADER, [message], 0.0), 0.0).messages
        assert same(got, message)

    check()


def test_golden_bytes():
    write = Write(7, 2, 1.5, [b"k"], [b"\x01v"], 9)
    frame = CODECS["msgpack"].encode(FrameHeader(1, 2, 3), [write], now=1.0)
    assert frame.hex(" ") == (
        "95 01 01 02 03 91 97 01 07 02 cd 01 f4 91 c4 01 6b 91 c4 02 01 76 09"
    )
    frame = CODECS["json"].encode(FrameHeader(1, 2, 1 << 63), [write], now=1.0)
    assert frame == (
        b'[1,1,2,{"$int":"9223372036854775808"},'
        b'[[1,7,2,500,[{"$b64":"aw=="}],[{"$b64":"AXY="}],9]]]'
    )


def test_tags_and_fields_are_part_of_the_protocol():
    """A change here breaks clusters that are upgraded node by node: only append."""
    assert {tag: kind.__name__ for tag, kind in MESSAGE_TYPES.items()} == {
        1: "Write", 2: "Delete", 3: "Read", 4: "Touch", 5: "Settled", 6: "Atomic",
        7: "Expire", 8: "DirectWrite", 9: "DirectRead", 10: "DirectMissed",
        11: "WriteReply", 12: "ReadReply", 13: "TouchReply", 14: "Refused",
        15: "AtomicReply",
        16: "Follow", 17: "Changed", 18: "CallReport", 19: "Inquiry", 20: "InquiryReply",
        29: "Poll", 30: "PollReply",
        21: "ReplicaWrite", 22: "ReplicaWriteReply", 23: "ReplicaRead", 24: "ReplicaReadReply",
        25: "RegisterPrepare", 26: "RegisterPromise", 27: "RegisterAccept",
        28: "RegisterAccepted",
        38: "KeepLease", 31: "RingRequest", 32: "RingState", 33: "MembersUpdate",
        34: "RingPrepare", 35: "RingPromise", 36: "RingAccept", 37: "RingAccepted",
        41: "ControlRequest", 42: "ControlReply",
        51: "Hello", 52: "Welcome", 53: "Reject", 54: "ProtocolFailure", 55: "Challenge",
        56: "Proof",
        61: "Ping", 62: "Ack", 63: "PingRequest", 64: "IndirectAck", 65: "Nack", 66: "Gossip",
        67: "StateDigest", 68: "StateList",
        71: "DigestRequest", 72: "DigestReply", 73: "RecordsRequest", 74: "RecordsReply",
        75: "Compared",
        81: "TransferRead", 82: "TransferReply", 83: "WarmBits", 84: "WarmBitsHeard",
        91: "OrderedPart",
        92: "Published",
        93: "PublishedReply",
        94: "PopularKeys",
        95: "RelayedRead",
        96: "RelayedReply",
    }  # fmt: skip


# --------------------------------------------------------------------------- deadlines


@both
def test_a_deadline_travels_as_budget(codec):
    request = Read(1, level=2, deadline=105.0009, keys=[b"k"])
    frame = codec.encode(HEADER, [request], now=100.0)
    (got,) = codec.decode(frame, now=5000.0).messages
    assert got.deadline == pytest.approx(5005.0)
    frame = codec.encode(HEADER, [request], now=200.0)
    (got,) = codec.decode(frame, now=5000.0).messages
    assert got.deadline == 5000.0


def test_an_endless_deadline_is_a_day():
    codec = CODECS["msgpack"]
    frame = codec.encode(HEADER, [Read(1, level=2, deadline=float("inf"), keys=[])], now=0.0)
    assert codec.decode(frame, now=0.0).messages[0].deadline == 86_400.0


@pytest.mark.parametrize(
    ("age_ms", "taken_s"), [(-9000, 0.0), (0, 0.0), (500, 0.0), (1500, 1.0), (60_000, 59.5)]
)
def test_the_age_of_a_frame_is_taken_off(age_ms, taken_s):
    """The first 500 ms of the age do not count, since clocks may differ by that much."""
    codec = CODECS["msgpack"]
    sent_ms = 1_700_000_000_000
    clock = sent_ms << 16 | 5  # the milliseconds, above a counter of 16 bits
    frame = codec.encode(
        FrameHeader(clock, 0, 0), [Read(1, level=2, deadline=2.0, keys=[])], now=0.0
    )
    (got,) = codec.decode(frame, now=10.0, wall_ms=lambda _: sent_ms + age_ms).messages
    assert got.deadline == pytest.approx(12.0 - taken_s)
    (got,) = codec.decode(frame, now=10.0).messages
    assert got.deadline == pytest.approx(12.0)


def test_a_frame_without_clock_has_no_age():
    codec = CODECS["msgpack"]
    frame = codec.encode(HEADER, [Read(1, level=2, deadline=2.0, keys=[])], now=0.0)
    assert codec.decode(frame, now=10.0, wall_ms=lambda _: 1 << 40).messages[0].deadline == 12.0


# --------------------------------------------------------------------------- sizes


@pytest.mark.slow
@both
@settings(deadline=None)
@given(
    st.lists(st.integers(0, 300), min_size=1, max_size=40),
    st.integers(600, 2000),
    st.integers(1, 10),
)
def test_frames_are_split_exactly(codec, sizes, frame_bytes_max, messages_max):
    limits = FrameLimits(frame_bytes_max=frame_bytes_max, messages_max=messages_max)
    small = Codec(codec.name, limits)
    parts = [small.encode_message(Reject("x" * size), 0.0) for size in sizes]
    header = FrameHeader(*[(1 << 64) - 1] * 3)
    start, frames = 0, []
    while start < len(parts):
        end = small.fitting(parts, start)
        assert end > start
        frames.append(small.assemble(header, parts[start:end]))
        if end < len(parts) and end - start < messages_max:
            longer = len(frames[-1]) + len(parts[end])
            assert longer > frame_bytes_max - 128, "the frame was not filled"
        start = end
    assert max(map(len, frames)) <= frame_bytes_max
    messages = [m for frame in frames for m in small.decode(frame, 0.0).messages]
    assert [len(message.reason) for message in messages] == sizes


@both
def test_an_oversized_message_or_frame_is_refused_when_it_is_encoded(codec):
    small = Codec(codec.name, FrameLimits(frame_bytes_max=1000, messages_max=3))
    with pytest.raises(ValueError, match=r"Write of \d+ bytes is over the frame limit of 1000"):
        small.encode_message(Write(1, 2, 0.0, [b"k"], [bytes(1000)]), 0.0)
    part = small.encode_message(RingRequest(), 0.0)
    with pytest.raises(ValueError, match="4 messages"):
        small.assemble(HEADER, [part] * 4)
    with pytest.raises(ValueError, match="do not fit"):
        small.assemble(HEADER, [small.encode_message(Reject("x" * 800), 0.0)] * 2)


@both
@pytest.mark.parametrize(
    "message",
    [
        Write(1 << 64, 2, 0.0, [], []),
        Write(1, 2, 0.0, [object()], [b""]),
        Reject("\ud800"),
        MembersUpdate([MemberEntry("n1", "a:1", 1, "", float("nan"))]),
    ],
)
def test_an_unrepresentable_message_raises_on_encoding_or_decoding(codec, message):
    with pytest.raises((ValueError, ProtocolError)):
        codec.decode(codec.encode(HEADER, [message], 0.0), 0.0)


def test_the_packer_survives_a_failed_message():
    codec = Codec()
    with pytest.raises(ValueError, match="Write cannot be encoded"):
        codec.encode_message(Write(1, 2, 0.0, [b"x" * 100, object()], [b""]), 0.0)
    assert codec.decode(codec.encode(HEADER, [RingRequest()], 0.0), 0.0).messages == [RingRequest()]


def test_the_cache_of_encoded_large_messages_is_bounded():
    """They would stay for as long as a client sends nothing else."""
    codec, body = Codec(), b"x" * 64 * 1024
    messages = [Write(number, 1, 5.0, [b"k"], [body]) for number in range(100)]
    parts = [codec.encode_message(message, 1.0) for message in messages]
    assert codec.encode_message(messages[-1], 1.0) is parts[-1]
    assert codec.encode_message(messages[-10], 1.0) is parts[-10]
    assert sum(len(part) for _, part in codec._encoded.values()) <= KEPT_BYTES_MAX


def test_an_integral_weight_is_written_as_float():
    _, row_of = NODE_FAMILY.writer(MembersUpdate)
    (got,) = decode_rows([row_of(MembersUpdate([MemberEntry("n1", "a:1", 1, "", weight=2)]))])
    assert repr(got.members[0].weight) == "2.0"


# --------------------------------------------------------------------------- releases


def decode_rows(rows, codec=CODECS["msgpack"]):
    parts = [codec._format.dumps(row) for row in rows]
    return codec.decode(codec.assemble(HEADER, parts), 0.0).messages


def test_fields_at_the_end_are_ignored_and_defaults_filled_in():
    row = [TAGS[Write], 1, 2, 3000, [b"k"], [b"b"]]
    assert decode_rows([row]) == [Write(1, 2, 3.0, [b"k"], [b"b"], 0)]
    later = [*row, 7, b"", b"", 0, 0, "new", {"in": 2031}]
    assert decode_rows([later]) == [Write(1, 2, 3.0, [b"k"], [b"b"], 7)]
    assert decode_rows([[TAGS[Refused], 1, 3, "busy"]]) == [
        Refused(1, FailureCode.OVERLOADED, "busy", 0)
    ]
    assert decode_rows([[TAGS[RingRequest], [], "new"]]) == [RingRequest()]
    reply = [TAGS[WriteReply], 1, b"s", [[0, b"t", "new"]], [], 3, 2]
    with pytest.raises(ProtocolError, match=r"restamped\[0\]: list of 3, expected list of 2"):
        decode_rows([reply])
    reply = [TAGS[WriteReply], 1, b"s", [[0, b"t"]], [[4, 1, "why", "new"]], 3, 2]
    assert decode_rows([reply]) == [
        WriteReply(1, b"s", [(0, b"t")], [Failure(4, FailureCode.UNAVAILABLE, "why")], 3, 2)
    ]


def test_a_frame_may_have_more_fields():
    codec = CODECS["msgpack"]
    frame = codec._format.dumps([1, 5, 6, 7, [[TAGS[RingRequest]]], "new"])
    assert codec.decode(frame, 0.0) == Frame(FrameHeader(5, 6, 7), [RingRequest()])
