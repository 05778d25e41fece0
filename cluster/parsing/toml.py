"""Parses TOML, and reports errors with the line and a cause that its author understands."""

import re
import tomllib
import unicodedata
from typing import Any, Final

from cluster.core.types import CoreError

_PLACE: Final = re.compile(r" \(at (?:line (?P<line>[0-9]+), column [0-9]+|end of document)\)$")
_DIGITS: Final = re.compile(r"[0-9_]{4000}")
_TYPED_ELSEWHERE: Final = re.compile("[\u00a0\u2000-\u200d\u2018-\u201f\u3000\uff1d]")
"""Spaces, quotes and signs from word processors and web pages, which look like those of TOML."""
_CLEARER: Final = {"Cannot overwrite a value": "this key appears twice"}
TOML_FORMS: Final = {
    "int": "a whole number without quotes or a unit, as in 5000",
    "bool": "true or false, without quotes",
    "str": "a string in quotes",
    "list": 'a list in brackets, as in ["read"]',
    "dict": "a table",
    "fields by name": "a table",
}
"""How each type is written, for the errors of `converter.structure`."""


class TomlError(CoreError):
    """Raised for a text that is not valid TOML.

    Attributes:
        line: the line with the error; 0 if it is unknown.
        why: the cause.
    """

    def __init__(self, line: int, why: str) -> None:
        super().__init__(
            f"line {line} is not valid TOML: {why}" if line else f"not valid TOML: {why}"
        )
        self.line = line
        self.why = why


def parse_toml(text: str) -> dict[str, Any]:
    r"""Parse a text whose lines end with `\n`.

    Raises:
        TomlError: the text is not valid TOML.
    """
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        place = _PLACE.search(str(error))
        last_line = text.rstrip().count("\n") + 1
        line = int(place["line"]) if place and place["line"] else last_line
        line = min(line, last_line)
        why = _PLACE.sub("", str(error))
        foreign = _TYPED_ELSEWHERE.search(text.split("\n")[line - 1])
        hint = f"; retype it: it contains a {_name_of(foreign[0])}" if foreign else ""
        raise TomlError(line, _CLEARER.get(why, why) + hint) from None
    except RecursionError:
        raise TomlError(0, "it is nested too deeply") from None
    except ValueError:
        found = _DIGITS.search(text)
        line = text.count("\n", 0, found.start()) + 1 if found else 0
        raise TomlError(line, "a number has thousands of digits") from None


def _name_of(character: str) -> str:
    return unicodedata.name(character, "non-printing character").lower()
