"""Conversion of plain data to classes: no value is coerced, and each error is one line."""

import enum

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.parsing.converter import FieldError, plain, strict_converter, structure


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Size(enum.IntEnum):
    SMALL = 1


@attrs.frozen
class Part:
    count: int
    class_: str = "plain"


@attrs.frozen
class Whole:
    name: str
    parts: list[Part] = attrs.field(factory=list)
    sizes: dict[str, tuple[float, bytes]] = attrs.field(factory=dict)
    colour: Colour | None = None


STRICT = strict_converter()


def test_a_whole_object_and_back():
    row = {
        "name": "n", "parts": [{"count": 1, "class": "fine"}], "sizes": {"a": [1.0, b"x"]},
        "colour": "blue",
    }  # fmt: skip
    whole = structure(STRICT, row, Whole)
    assert whole == Whole("n", [Part(1, "fine")], {"a": (1.0, b"x")}, Colour.BLUE)
    assert plain((whole, Size.SMALL, float("nan"))) == [
        {
            "name": "n", "parts": [{"count": 1, "class_": "fine"}], "sizes": {"a": [1.0, b"x"]},
            "colour": "BLUE",
        },
        "SMALL", None,
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("row", "said"),
    [
        ({}, "name: missing"),
        ({"nmae": "n"}, "unknown field 'nmae'; known: name, parts, sizes, colour"),
        ([], "list of 0, expected fields by name"),
        ({"name": 5}, "name: int, expected str"),
        ({"name": "n", "parts": "ab"}, "parts: str of 2, expected list"),
        ({"name": "n", "parts": [{"count": 1}, {"count": True}]}, "parts[1].count: bool, expected"),
        ({"name": "n", "parts": [{"count": 1, "class_": ""}]}, "parts[0]: unknown field 'class_'"),
        (
            {"name": "n", "sizes": {"a\n @ b": [1, b""]}},
            r"sizes['a\n @ b'][0]: int, expected float",
        ),
        ({"name": "n", "sizes": {"a": [1.0, 9]}}, "sizes['a'][1]: int, expected bytes"),
        ({"name": "n", "sizes": {"a": [1.0]}}, "sizes['a']: list of 1, expected list of 2"),
        ({"name": "n", "sizes": {5: [1.0, b""]}}, "sizes: int, expected str"),
        ({"name": "n", "colour": "green"}, "colour: 'green' is not one of red, blue"),
    ],
)
def test_the_line_names_the_field(row, said):
    with pytest.raises(FieldError) as caught:
        structure(STRICT, row, Whole)
    assert str(caught.value).startswith(said)


VALUES = {
    bool: st.booleans(), int: st.integers(),
    float: st.floats(allow_nan=False, allow_infinity=False),
    str: st.text(), bytes: st.binary(), type(None): st.none(), list: st.lists(st.integers()),
}  # fmt: skip


@pytest.mark.slow
@given(st.sampled_from([bool, int, float, str, bytes, Size, list[int]]), st.data())
def test_a_value_is_taken_as_it_is_or_not_at_all(wanted, data):
    kind = data.draw(st.sampled_from(list(VALUES)))
    value = data.draw(VALUES[kind])
    try:
        taken = structure(STRICT, value, wanted)
    except FieldError:
        assert kind is not wanted
    else:
        assert taken == value
        assert kind is {Size: int, list[int]: list}.get(wanted, wanted)


def test_conversion_stops_at_the_first_error():
    seen = []

    def refuse(value, _):
        seen.append(value)
        raise FieldError("no")

    converter = strict_converter()
    converter.register_structure_hook(int, refuse)
    with pytest.raises(FieldError, match=r"^\[0\]: no$"):
        structure(converter, list(range(100_000)), list[int])
    assert seen == [0]


def test_a_mistake_of_ours_is_none_of_the_sender():
    """A bug in a hook passes through, and is not reported as a `FieldError` of the input."""
    converter = strict_converter()
    converter.register_structure_hook(int, lambda value, _: value.no_such_thing)
    with pytest.raises(AttributeError):
        structure(converter, {"count": 1}, Part)
