"""A remembered hash is noticed in whatever form the model keeps it."""

from dataclasses import dataclass, field

import attrs
import pytest

from cluster.client.caching.keys.hashes import remembers_hash


def model_of(remember, hash_of):
    @dataclass
    class Word:
        text: str
        language: str

        def __post_init__(self):
            self.kept = remember(self)

        __hash__ = hash_of

    return Word("sesame", "en")


@pytest.mark.parametrize(
    ("remember", "hash_of", "is_remembered"),
    [
        (lambda word: hash(word.text), lambda word: word.kept, True),
        (lambda word: hash(word.text), lambda word: word.kept ^ 5, True),
        (lambda word: hash(word.text), lambda word: hash((word.language, word.kept)), True),
        (lambda word: {"hash": hash(word.text)}, lambda word: word.kept["hash"], True),
        (lambda word: len(word.text), lambda word: hash(word.text), False),
        (lambda word: word.text.lower(), lambda word: hash(word.kept), False),
        (lambda word: len(word.text), lambda _: hash([]), False),
    ],
)
def test_a_hash_is_remembered_if_a_stored_number_stands_for_a_field(
    remember, hash_of, is_remembered
):
    assert remembers_hash(model_of(remember, hash_of)) is is_remembered


@dataclass(frozen=True, slots=True)
class Line:
    cents: int
    total: int = field(init=False, default=3)


@attrs.frozen(cache_hash=True)
class Item:
    cents: int
    total: int = attrs.field(init=False, default=3)


def test_a_hash_of_all_fields_may_take_computed_ones():
    for model in {Line(1), Item(1)}:
        assert not remembers_hash(model)
