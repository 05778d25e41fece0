"""The frames of a journal segment are read back, and a torn end is told from damage."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.journal.frames import (
    START,
    Damage,
    JournalFrame,
    NewerFormatError,
    NotASegmentError,
    framed,
    frames_in,
)

CONTENTS = st.lists(st.binary(max_size=40), max_size=8)


def segment_of(contents, synced=0):
    """Return a segment whose frames were synced one by one if `synced`, else never."""
    data = START
    for each in contents:
        data += framed(each, len(data) if synced else 0)
    return data


def contents_in(found):
    """Return the content of each frame, and None for each damaged place."""
    return [each.content if isinstance(each, JournalFrame) else None for each in found]


@pytest.mark.slow
@given(CONTENTS, st.booleans())
def test_a_segment_is_read_as_it_was_written(contents, synced):
    data = segment_of(contents, synced)
    found = list(frames_in(data))
    assert contents_in(found) == contents
    assert not found or found[-1].end == len(data)
    assert contents_in(frames_in(data, len(data))) == contents


@pytest.mark.slow
@given(CONTENTS, st.data())
def test_a_torn_end_costs_only_what_was_torn(contents, data):
    whole = segment_of(contents)
    torn = whole[: data.draw(st.integers(0, len(whole)))]
    found = contents_in(frames_in(torn))
    assert found == contents[: len(found)]
    assert None not in found
    assert len(found) == sum(end <= len(torn) for end in ends_of(contents))


def ends_of(contents):
    """Yield the offset at which each frame of a segment with these contents ends."""
    data = START
    for each in contents:
        data += framed(each, 0)
        yield len(data)


@pytest.mark.slow
@given(st.lists(st.binary(max_size=40), min_size=2, max_size=8), st.data())
def test_a_damaged_frame_is_told_from_a_torn_one_by_what_was_synced(contents, data):
    damaged_frame = data.draw(st.integers(0, len(contents) - 2))
    ends = [len(START), *ends_of(contents)]
    damaged_byte = data.draw(st.integers(ends[damaged_frame], ends[damaged_frame + 1] - 1))
    for synced in (False, True):
        damaged = bytearray(segment_of(contents, synced))
        damaged[damaged_byte] ^= 0xFF
        found = contents_in(frames_in(bytes(damaged)))
        assert found == contents[:damaged_frame] + (
            [None, *contents[damaged_frame + 1 :]] if synced else []
        )


@pytest.mark.slow
@given(CONTENTS, st.data())
def test_a_segment_shorter_than_its_known_length_is_damaged(contents, data):
    whole = segment_of(contents)
    cut = data.draw(st.integers(0, len(whole)))
    found = contents_in(frames_in(whole[:cut], len(whole)))
    assert found.count(None) == (cut < len(whole))
    assert [each for each in found if each is not None] == contents[
        : len(found) - found.count(None)
    ]


def test_frames_beyond_the_known_length_of_a_segment_are_not_read():
    whole = segment_of([b"a", b"b"])
    known = next(ends_of([b"a"]))
    assert contents_in(frames_in(whole, known)) == [b"a"]


def test_a_content_that_looks_like_frames_is_no_frame():
    inner = framed(b"inner", 1 << 40)
    assert contents_in(frames_in(segment_of([b"a", inner, b"b"]))) == [b"a", inner, b"b"]


def test_other_files_and_later_formats_are_refused():
    with pytest.raises(NotASegmentError, match="journal header"):
        list(frames_in(b"PK\x03\x04 some other file"))
    with pytest.raises(NewerFormatError, match="format 2, and this release reads formats up to 1"):
        list(frames_in(START.replace(b"\x01\n", b"\x02\n") + framed(b"", 0)))
    assert list(frames_in(b"")) == []
    assert list(frames_in(b"", 40)) == [Damage(0)]
