"""Finds variables of a scenario file that were probably meant as settings, such as `nodes = 3`."""

import ast
import difflib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

_SETTINGS: Final = {"NODES": int, "OPTIONS": dict, "REDIS": bool}
_SIMILARITY_MIN: Final = 0.5


def misspelt_settings(file: Path, variables: Mapping[str, object]) -> Iterator[str]:
    """Yield a message for each variable with the type and nearly the name of a missing setting.

    A variable that the file reads has a purpose of its own, and is not reported. The exception is
    `nodes`, since a scenario that counts on it also needs a cluster of that size.
    """
    names = [each for each in ast.walk(ast.parse(file.read_bytes())) if isinstance(each, ast.Name)]
    read = {each.id for each in names if isinstance(each.ctx, ast.Load)}
    for name in sorted({each.id for each in names} & variables.keys()):
        if name in read and name.upper() != "NODES":
            continue
        fitting = [x for x, kind in _SETTINGS.items() if type(variables[name]) is kind]
        for meant in difflib.get_close_matches(name.upper(), fitting, cutoff=_SIMILARITY_MIN):
            if meant not in variables:
                advice = f"did you mean `{meant}`? If not, rename it"
                yield f"{file}: `{name}` is not a setting; {advice}"
