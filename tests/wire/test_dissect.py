"""Frames that are split into their parts and put together again."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.wire.client_messages import Frame, FrameHeader, RingRequest
from cluster.wire.codec import Codec
from cluster.wire.dissect import dissect, message_names
from cluster.wire.handshake import client_hello
from tests.wire.strategies import MESSAGES

HEADER = FrameHeader((1 << 63) + 5, 7, (1 << 64) - 1)
CODECS = ("msgpack", "json")


@pytest.mark.slow
@pytest.mark.parametrize("name", CODECS)
@settings(max_examples=60, deadline=None)
@given(sent=st.lists(MESSAGES, max_size=4), data=st.data())
def test_any_choice_of_messages_makes_a_frame_that_reads_as_these(name, sent, data):
    codec = Codec(name)
    frame = codec.encode(HEADER, sent, 100.0)
    found = dissect(frame)
    assert found.names == message_names(frame) == tuple(type(each).__name__ for each in sent)
    assert codec.decode(found.frame_of(range(len(sent))), 100.0) == codec.decode(frame, 100.0)
    chosen = sorted(data.draw(st.sets(st.sampled_from(range(len(sent)))))) if sent else []
    read = codec.decode(found.frame_of(chosen), 100.0)
    whole = codec.decode(frame, 100.0)
    assert read.header == HEADER
    assert read.messages == [whole.messages[number] for number in chosen]


def test_the_whole_of_a_msgpack_frame_is_what_it_was():
    frame = Codec().encode(HEADER, [client_hello(1)] * 3, 0.0)
    assert dissect(frame).frame_of((0, 1, 2)) == frame
    assert dissect(frame).parts == (Codec().encode_message(client_hello(1), 0.0),) * 3


def test_many_messages():
    frame = Codec().encode(HEADER, [client_hello(number) for number in range(1000)], 0.0)
    assert len(Codec().decode(dissect(frame).frame_of(range(100)), 0.0).messages) == 100


def test_unknown_messages_have_the_name_of_their_tag():
    assert message_names(json.dumps([1, 0, 0, 0, [[99, "x"], ["a"]]]).encode()) == ("#99", "#'a'")


@pytest.mark.parametrize(
    "frame",
    [
        b"",
        b"nonsense",
        b"[",
        b"[1,2,3]",
        b"[1,0,0,0,3]",
        b"[1,0,0,0,[3]]",
        b"[1,0,0,0,[[]]]",
        b"\xff[",
        b"[" * 100_000,
        b"\x93\x01\x02\x03",
        b"\x95\x01\x00\x00\x00\x03",
        b"\x95\x01\x00\x00\x00\x91\x03",
        b"\x95\x01\x00\x00\x00\x91\x90",
        b"\x95\x01\x00\x00\x00\x91\x92\x01",
        b"\x95\x01\x00\x00\x00\xdd\xff\xff\xff\xff",
        b"\x95\x01\x00\x00\x00\x90more",
        b"\x91" * 100_000,
    ],
)
def test_an_invalid_frame_is_not_dissected(frame):
    assert dissect(frame) is None
    assert message_names(frame) == ()


@pytest.mark.slow
@given(frame=st.binary(max_size=40))
def test_any_bytes(frame):
    """No exception is raised, whatever follows the first byte of a msgpack or JSON frame."""
    dissect(b"\x95" + frame)
    dissect(b"[" + frame)


@pytest.mark.parametrize("name", ["msgpack", "json"])
def test_each_part_of_the_frame_of_a_client_keeps_its_ticket(name):
    codec = Codec(name)
    header = FrameHeader(1, 2, 3)
    part = codec.encode_message(RingRequest(), 0.0)
    ticket = (1 << 64) - 1
    found = dissect(codec.assemble(header, [part, part], ticket))
    assert found.names == ("RingRequest", "RingRequest")
    assert codec.decode(found.frame_of([1]), 0.0) == Frame(header, [RingRequest()], ticket)
