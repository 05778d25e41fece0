"""How answers are written."""

from hypothesis import given
from hypothesis import strategies as st

from cluster.redis.core.commands.answers import (
    PIECE_ITEMS,
    Pairs,
    SetMembers,
    Written,
    bytes_in,
    encoded,
    number_text,
    pieces,
)

LONG = 2 * PIECE_ITEMS + 3
WORDS = [b"%d" % number for number in range(LONG)]
ANSWERS = (
    b"text",
    None,
    [b"1", [b"2"]],
    WORDS,
    SetMembers(WORDS),
    dict.fromkeys(WORDS, 1.5),
    Pairs([(word, 1.0) for word in WORDS]),
)


def test_a_list_that_is_written_item_by_item():
    written = Written()
    for at in range(0, LONG, 100):
        written.add(WORDS[at : at + 100])
    assert encoded([written, written], 3) == encoded([WORDS, WORDS], 3)
    assert b"".join(pieces(written, 2)) == encoded(WORDS, 2)


@given(st.sampled_from(ANSWERS), st.sampled_from([2, 3]))
def test_pieces_are_the_whole_answer(answer, protocol):
    written = list(pieces(answer, protocol))
    assert b"".join(written) == encoded(answer, protocol)
    assert max(piece.count(b"\r\n") for piece in written) <= 5 * PIECE_ITEMS


def test_the_size_of_an_answer_includes_fields_and_members_with_scores():
    assert bytes_in({b"field": b"value"}) == 10
    assert bytes_in(Pairs([(b"member", 1.0), (b"other", 2.0)])) == 11
    assert bytes_in([b"a", None, b"bc"]) == bytes_in(SetMembers((b"a", b"bc"))) == 3


def test_numbers_are_written_as_by_redis():
    for text in (
        *("0.00001", "0.000001", "1e-7", "-1.5e-7", "1.234567e-4", "0.001234567891", "1234567.125"),
        *("4000000000000000000", "5e+18", "123456789012345690000000", "1e+300", "-inf"),
    ):
        assert number_text(float(text)) == text.encode()
