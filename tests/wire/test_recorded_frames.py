"""Frames as nodes and clients of the first release write them: both sides must still understand.

`recorded_frames.txt` has a message and its frame in each line: every type once with only its
required fields, and once with all fields that it had then. Lines are only ever added.
"""

from pathlib import Path

import attrs
import msgpack
import pytest

from cluster.core.messages.transfer import RelayedReply
from cluster.errors import ProtocolError
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec
from cluster.wire.messages import MembersUpdate
from tests.wire.strategies import COLUMNS

LINES = Path(__file__).with_name("recorded_frames.txt").read_text().splitlines()
ROW_AT = 7
"""The byte at which the fields of the first message start."""
LONG_ROW = 0xDC
"""In msgpack it begins a row of more than 15 items, and two bytes with their number follow."""


@pytest.mark.parametrize("line", LINES, ids=[line.partition("(")[0] for line in LINES])
def test_a_recorded_frame_is_read_and_written_as_ever(line):
    text, recorded = line.split("\t")
    codec, frame = Codec(), bytes.fromhex(recorded)
    decoded = codec.decode(frame, now=0.0)
    assert decoded.header == FrameHeader(1, 2, 3)
    (message,) = decoded.messages
    written = codec.encode(decoded.header, [message], now=0.0)
    if repr(message) == text:
        assert written.hex(" ") == frame.hex(" ")
    elif isinstance(message, RelayedReply):  # its nested row has got more fields, too
        (old,), (new,) = (msgpack.unpackb(each)[-1] for each in (frame, written))
        del new[3][len(old[3]) :]
        assert new[: len(old)] == old
    elif isinstance(message, MembersUpdate):  # its entries have got more fields
        ([_, old, *_],), ([_, new, *_],) = (msgpack.unpackb(each)[-1] for each in (frame, written))
        assert [entry[: len(old[0])] for entry in new] == old
        assert not any(entry.runs_detector for entry in message.members)
    else:  # it has got more fields since
        had_fields = not text.endswith("()")
        assert repr(message).startswith(text.removesuffix(")") + ", " * had_fields)
        row_at = ROW_AT + (2 if written[ROW_AT - 1] == LONG_ROW else 0)
        assert written[row_at:].startswith(frame[ROW_AT:])


@pytest.mark.parametrize("kind", COLUMNS, ids=lambda kind: kind.__name__)
def test_columns_that_belong_together_are_refused_if_one_is_shorter(kind):
    recorded = [line for line in LINES if line.startswith(f"{kind.__name__}(")][-1]
    *header, (row,) = msgpack.unpackb(bytes.fromhex(recorded.split("\t")[1]))
    names = [field.name for field in attrs.fields(kind)]
    for column in COLUMNS[kind].names[1:]:
        shorter = [*row]
        at = 1 + names.index(column)  # a row begins with its tag
        shorter[at] = row[at][:1]
        with pytest.raises(ProtocolError, match=f"{kind.__name__}.{column}: 1 items for 2"):
            Codec().decode(msgpack.packb([*header, [shorter]]), now=0.0)
