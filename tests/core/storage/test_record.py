"""Records: their fields, their order as bytes, and the checks of those from other nodes.

A record is a stamp, a byte of flags, perhaps an expiry of 8 bytes, and the value. The flag 0x80
marks a tombstone, 0x40 an expiry; the lowest three bits are the encoding of the value.
"""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, hlc_of, stamp
from cluster.core.types import COUNTER_BITS, WALL_MS_MAX

STAMP = stamp(1000 << COUNTER_BITS, 7)
VALUE_MAX = 64

# few distinct stamps and expiries, so that ties are common
stamps = st.builds(stamp, st.integers(1, 3), st.integers(1, 2)) | st.builds(
    stamp, st.integers(1, (1 << 63) - 1), st.integers(0, (1 << 64) - 1)
)
bodies = st.builds(
    lambda encoding, value: bytes((encoding,)) + value,
    st.integers(r.BYTES, r.CUSTOM),
    st.binary(max_size=VALUE_MAX),
)
expiries = st.sampled_from([0, 1, 255, 256, WALL_MS_MAX]) | st.integers(0, WALL_MS_MAX)


def _kept(record, hlc):
    """Return the same value under a higher stamp, as level LINEARIZABLE rewrites it."""
    return r.rewritten_as(record, ballot(hlc, 1))


plain = st.builds(r.make, stamps, bodies, expiries)
expiry_markers = plain.filter(r.expiry_of).map(r.expiry_marker)
tombstones = st.builds(r.tombstone, stamps)
of_ordinary = plain | expiry_markers | tombstones
records = of_ordinary | st.builds(_kept, of_ordinary, st.integers(1, 3))


def rank(record):
    """Return the parsed fields in the order in which the protocol compares them."""
    flags = r.flags_of(record)
    return (
        r.stamp_of(record),
        r.is_tombstone(record),
        bool(flags & r.EXPIRES),
        bool(flags & r.KEPT),
        flags & r.ENCODING_MASK,
        r.expiry_of(record),
        r.value_stamp_of(record),
        r.value_of(record),
    )


@pytest.mark.slow
@given(records, records)
def test_bytes_order_like_the_fields_that_the_protocol_names(a, b):
    assert (a < b) == (rank(a) < rank(b))
    assert (a == b) == (rank(a) == rank(b))


@pytest.mark.slow
@given(records, records, records)
def test_merge_is_a_semilattice(a, b, c):
    assert r.merge(a, b) == r.merge(b, a)
    assert r.merge(a, r.merge(b, c)) == r.merge(r.merge(a, b), c)
    assert r.merge(a, a) == a
    assert r.merge(a, b) in (a, b)


def test_the_order_at_one_stamp():
    value = r.make(STAMP, b"\x01v")
    ascending = [
        value,
        r.make(STAMP, b"\x01w"),
        r.make(STAMP, b"\x02a"),
        r.expiry_marker(r.make(STAMP, b"\x01z", 10)),
        r.expiry_marker(r.make(STAMP, b"\x01z", 20)),
        r.make(STAMP, b"\x01v", 10),
        r.make(STAMP, b"\x01v", 20),
        r.tombstone(STAMP),
        r.make(stamp(1000 << COUNTER_BITS | 1, 1), b"\x01a"),
    ]
    for lower, higher in itertools.pairwise(ascending):
        assert r.merge(lower, higher) == higher


@pytest.mark.slow
@given(stamps, bodies, expiries)
def test_a_record_returns_the_stamp_body_and_expiry_it_was_made_with(stamp, body, expiry_ms):
    record = r.make(stamp, body, expiry_ms)
    assert r.stamp_of(record) == stamp
    assert r.body_of(record) == body
    assert r.value_of(record) == body[1:]
    assert r.expiry_of(record) == expiry_ms
    assert not r.is_tombstone(record)
    assert r.check(record, VALUE_MAX) is record
    assert r.body_of(_kept(record, 1)) == body


@pytest.mark.slow
@given(records)
def test_every_record_of_the_order_is_well_formed(record):
    assert r.check(record, VALUE_MAX) is record


def test_a_tombstone_is_invisible_and_empty():
    record = r.tombstone(STAMP)
    assert len(record) == r.HEADER_BYTES
    assert r.is_tombstone(record)
    assert not r.is_visible(record, 0)
    assert not r.is_expired(record, WALL_MS_MAX)
    assert r.value_of(record) == b""
    assert r.body_of(record) == b"\x00"


def test_a_record_expires_at_its_expiry_and_not_before():
    record = r.make(STAMP, b"\x01v", 500)
    assert r.is_visible(record, 499)
    assert not r.is_expired(record, 499)
    assert not r.is_visible(record, 500)
    assert r.is_expired(record, 500)
    assert r.is_visible(r.make(STAMP, b"\x01v"), WALL_MS_MAX)


@pytest.mark.slow
@given(plain.filter(r.expiry_of))
def test_a_record_that_is_gone_keeps_what_replicas_compare(record):
    marker = r.expiry_marker(record)
    assert r.version(marker) == r.version(record)
    assert r.value_of(marker) == b""
    assert not r.is_visible(marker, 0)
    assert r.expiry_marker(marker) == marker
    assert r.merge(marker, record) == record


@pytest.mark.slow
@given(plain, st.integers(1, WALL_MS_MAX), st.integers(1, WALL_MS_MAX))
def test_a_touch_keeps_stamp_and_value_and_never_shortens(record, first, second):
    touched = r.prolonged(record, first)
    assert r.stamp_of(touched) == r.stamp_of(record)
    assert r.body_of(touched) == r.body_of(record)
    before = r.expiry_of(record)
    assert r.expiry_of(touched) == (max(first, before) if before else 0)
    assert touched >= record
    again = r.prolonged(r.prolonged(record, second), first)
    assert again == r.prolonged(touched, second)


@pytest.mark.slow
@given(plain, expiries)
def test_an_expire_gives_just_this_end_and_wins_over_what_it_was_made_from(record, expiry_ms):
    after = r.expiring_at(record, expiry_ms)
    assert r.expiry_of(after) == expiry_ms
    assert r.body_of(after) == r.body_of(record)
    assert r.check(after, 1000) == after
    assert r.expiring_at(after, expiry_ms) is after
    if r.expiry_of(record) != expiry_ms:
        assert r.merge(record, after) == after
        assert r.merge(r.prolonged(record, 1 << 40), after) == after
        next_reading = stamp(hlc_of(record) + 1, 0)
        assert r.merge(r.tombstone(next_reading), after) == r.tombstone(next_reading)


@pytest.mark.slow
@given(plain, plain, st.integers(1, WALL_MS_MAX))
def test_a_newer_write_wins_over_a_touch(older, newer, expiry_ms):
    if r.stamp_of(older) < r.stamp_of(newer):
        assert r.merge(r.prolonged(older, expiry_ms), newer) == newer


def test_a_touch_wins_over_having_let_the_value_go():
    record = r.make(STAMP, b"\x01v", 10)
    touched = r.prolonged(record, 20)
    assert r.merge(r.expiry_marker(record), touched) == touched


@pytest.mark.slow
@given(records, records)
def test_versions_are_short_and_order_like_their_records(a, b):
    assert len(r.version(a)) <= 25, "stamp, flags and expiry"
    if r.stamp_of(a) != r.stamp_of(b) or r.flags_of(a) == r.flags_of(b):
        assert r.version(r.merge(a, b)) == max(r.version(a), r.version(b))


def test_a_version_tells_what_replicas_must_agree_on():
    record = r.make(STAMP, b"\x01v", 10)
    distinct = [r.make(STAMP, b"\x01v"), record, r.prolonged(record, 20), r.tombstone(STAMP)]
    assert len({r.version(one) for one in distinct}) == len(distinct)
    assert r.version(r.make(STAMP, b"\x01v")) == STAMP


@pytest.mark.parametrize(
    ("record", "reason"),
    [
        (None, "at least"),
        (17, "at least"),
        (bytearray(r.make(STAMP, b"\x01v")), "at least"),
        (STAMP, "at least"),
        (bytes(16) + b"\x01v", "without a stamp"),
        (STAMP + b"\x11v", "unknown flags"),
        (STAMP + b"\x09v", "unknown flags"),
        (STAMP + b"\x05v", "unknown flags"),
        (r.tombstone(STAMP) + b"v", "tombstone"),
        (STAMP + b"\xc0" + bytes(7) + b"\x01", "tombstone"),
        (STAMP + b"\x81", "tombstone"),
        (STAMP + b"\x41" + bytes(7), "sane expiry"),
        (STAMP + b"\x41" + bytes(8) + b"v", "sane expiry"),
        (STAMP + b"\x41\xff" + bytes(7) + b"v", "sane expiry"),
        (STAMP + b"\x00", "without encoding"),
        (STAMP + b"\x40" + bytes(7) + b"\x01v", "without encoding"),
        (r.make(STAMP, b"\x01" + bytes(VALUE_MAX + 1)), "limit is 64"),
        (r.make(STAMP, b"\x01" + bytes(VALUE_MAX + 1), 10), "limit is 64"),
    ],
)
def test_a_foreign_record_that_is_malformed_is_refused(record, reason):
    with pytest.raises(r.InvalidRecordError, match=reason):
        r.check(record, VALUE_MAX)


@pytest.mark.slow
@given(st.lists(records | st.binary(max_size=30), max_size=3) | st.lists(tombstones, max_size=3))
def test_many_records_are_checked_like_each_of_them(given):
    try:
        checked = [r.check(record, VALUE_MAX) for record in given]
    except r.InvalidRecordError:
        with pytest.raises(r.InvalidRecordError):
            r.check_many(given, VALUE_MAX)
    else:
        bounds = (min(checked), max(checked)) if checked else (b"", b"")
        assert r.check_many(given, VALUE_MAX) == bounds


@pytest.mark.slow
@given(st.binary(max_size=60))
def test_any_bytes_are_refused_or_a_record_whose_fields_can_be_read(data):
    try:
        record = r.check(data, VALUE_MAX)
    except r.InvalidRecordError:
        return
    assert record == data
    assert rank(record)
    assert r.version(record)
    assert r.is_visible(record, 0) == (r.flags_of(record) & r.ENCODING_MASK != 0)


def test_a_record_rewritten_under_a_higher_ballot_keeps_its_age():
    """The record is a value, with or without an expiry, a tombstone, or that of an absent key."""
    written_ms, ended_ms, higher = 5000, 7000, ballot(9000 << COUNTER_BITS, 2)
    at, body = stamp(written_ms << COUNTER_BITS, 1), b"\x01v"
    marker = r.expiry_marker(r.make(at, body, ended_ms))
    for record, since_ms in [
        (r.make(at, body), written_ms),
        (r.make(at, body, ended_ms), written_ms),
        (r.tombstone(at), written_ms),
        (r.absent(at), r.LONG_AGO_MS),
    ]:
        assert r.reading_since(record) == since_ms << COUNTER_BITS
        anew = r.rewritten_as(record, higher)
        assert r.check(anew, VALUE_MAX) == anew
        assert r.stamp_of(anew) == higher
        assert r.reading_since(anew) == since_ms << COUNTER_BITS
        assert r.is_visible(anew, 6000) == r.is_visible(record, 6000)
    assert r.reading_since(marker) == written_ms << COUNTER_BITS
    assert r.reading_since(r.rewritten_as(marker, higher)) == ended_ms << COUNTER_BITS, (
        "its own stamp is gone"
    )
