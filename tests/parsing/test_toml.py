"""Errors in TOML files name characters that an editor does not show."""

import pytest

from cluster.parsing.toml import TomlError, parse_toml


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ('a =\xa0"b"', "U+00A0 (no-break space)"),
        ('a\xa0= "b"', "U+00A0"),
        ("[[token]]\xa0\n", "U+00A0"),
        ("\u200ba = 1", "U+200B (zero width space)"),
        ("a = \u201cb\u201d", "U+201C (left double quotation mark)"),
        ("a = \0", "U+0000"),
    ],
)
def test_a_lookalike_is_named(text, named):
    with pytest.raises(TomlError) as raised:
        parse_toml(text)
    assert named in str(raised.value)


@pytest.mark.parametrize("text", ["a = secret", "a = \xfcber", "a =\n", "a =", 'a = "\xa0" b'])
def test_other_characters_are_not_revealed(text):
    with pytest.raises(TomlError) as raised:
        parse_toml(text)
    assert "U+" not in str(raised.value)
