"""Reads the TOML file of options.

A key may contain dashes like the flag. Values may be texts, numbers or booleans if their meaning is
clear.

Relative paths in the file are looked up in its own folder first, then in the working directory.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cluster.errors import ConfigError
from cluster.parsing.option_table import Option, Written, unquoted
from cluster.parsing.toml import TomlError, parse_toml
from cluster.parsing.values import check_one_meaning, with_home
from cluster.parsing.values import path as path_value

TOML_BYTES_MAX: Final = 1024 * 1024


def options_in(text: str, path: str, table: Sequence[Option]) -> dict[str, Written]:
    """Read the options in a file, by option key. Unknown keys are kept as they are written.

    Raises:
        ConfigError: the text is no TOML, has a table, a key twice, or a path with two meanings.
    """
    try:
        toml = parse_toml(text)
    except TomlError as error:
        raise ConfigError(f'{path}: {error}; write options as in node_id = "n1"') from None
    known = {each.key: each for each in table}
    found: dict[str, Written] = {}
    for name, value in toml.items():
        key, place = name.replace("-", "_").lower(), f"{path}: {name:.80}"
        if key not in known and isinstance(value, dict):
            raise ConfigError(f"{place}: is a table; write options at the top, without [headers]")
        if key not in known:
            found[name] = [value], path
            continue
        if key in found:
            _, first_place = found[key]
            raise ConfigError(f"{place}: is set twice, also as {first_place}; remove one")
        values = value if known[key].repeatable and isinstance(value, list) else [value]
        if known[key].parse is path_value:
            try:
                values = [_beside(path, each) if isinstance(each, str) else each for each in values]
            except ValueError as error:
                raise ConfigError(f"{place}: {error}") from None
        found[key] = values, place
    return found


def _beside(path: str, text: str) -> str:
    """Resolve the path `text` from the folder of the TOML file `path`.

    It stays as it is if it begins with a home folder, or exists only from the working directory.
    """
    name = unquoted(text)
    exists = os.path.exists  # which takes any text, even one that is too long
    beside = str(Path(path).parent / name)
    if with_home(name) != name or name.partition("/")[0] == "~":
        check_one_meaning(name, beside)
        return text
    return beside if name and (exists(beside) or not exists(name)) else text
