"""Parses TOML, and names its types for error messages."""

import tomllib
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
    except (ValueError, RecursionError) as error:
        raise TomlError(f"not valid TOML: {error}") from None
