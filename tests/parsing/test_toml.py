"""Error messages for files that are no valid TOML."""

import pytest

from cluster.parsing.toml import TomlError, parse_toml


@pytest.mark.parametrize(
    ("text", "line", "why"),
    [
        ("a = 1\nb = ", 2, "Invalid value"),
        ("a = 1\n\na = 2\nb = 3\n", 3, "this key appears twice"),
        ("a = 1\na = 2", 2, "this key appears twice"),
        ("a = [1, 2,]\nb = {c = 1,,}\n", 2, "Invalid initial character for a key part"),
        ("a = 1\nb = 2030-02-30\n", 2, "Invalid date or datetime"),
        ("a = 1\nb = " + "9" * 5000, 2, "a number has thousands of digits"),
        ("a = " + "[" * 5000, 0, "it is nested too deeply"),
    ],
)
def test_the_line_and_the_cause_are_named(text, line, why):
    with pytest.raises(TomlError) as caught:
        parse_toml(text)
    assert (caught.value.line, caught.value.why) == (line, why)
    assert str(caught.value) == (
        f"line {line} is not valid TOML: {why}" if line else f"not valid TOML: {why}"
    )


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("a = \u201cb\u201d", "left double quotation mark"),
        ("a\u00a0= 1", "no-break space"),
        ("a\u200b = 1", "zero width space"),
    ],
)
def test_a_typographic_or_invisible_character_is_named_in_the_error(text, name):
    with pytest.raises(TomlError, match=f"retype it: it contains a {name}"):
        parse_toml(text)
