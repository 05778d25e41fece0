"""Parses TOML, and names its types for error messages."""

import tomllib
import unicodedata
from typing import Any, Final

from cluster.core.types import CoreError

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
    """Raised for a text that is not valid TOML."""


def parse_toml(text: str) -> dict[str, Any]:
    """Parse a text.

    Raises:
        TomlError: the text is not valid TOML.
    """
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise TomlError(f"not valid TOML: {error}{_lookalike_at(error)}") from None
    except (ValueError, RecursionError) as error:
        raise TomlError(f"not valid TOML: {error}") from None


def _lookalike_at(error: tomllib.TOMLDecodeError) -> str:
    """Name the character at an error if it is invisible, or resembles TOML's punctuation."""
    found = error.doc[error.pos : error.pos + 1]
    if found.isalnum() or (found.isascii() and (found.isprintable() or found in "\t\n")):
        return ""
    name = unicodedata.name(found, "a control character").lower()
    return f": found U+{ord(found):04X} ({name}); retype or remove it"
