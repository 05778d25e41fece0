"""Describes the errors of plug-ins. Their `__str__` is code of the plug-in, too, and may fail."""

import traceback
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from cluster.core.identity.masking import MASK

TEXT_CHARS_MAX: Final = 300


def described(error: BaseException, secrets: Iterable[str] = ()) -> str:
    """Return type and text of an error in one line, with these secrets masked. Never raises."""
    error = _first_of(error)
    try:
        text = str.__str__(str(error))  # a subclass of `str` may have methods that fail
    except BaseException as failure:  # noqa: BLE001 - the code of others, even `sys.exit`
        return f"{kind_of(error)} (its __str__ raised {kind_of(failure)})"
    for secret in secrets:
        text = text.replace(secret, MASK)
    text = text[:TEXT_CHARS_MAX].encode(errors="backslashreplace").decode()
    return " ".join(f"{kind_of(error)}: {text}".split()).removesuffix(":")


def kind_of(error: BaseException) -> str:
    """Return only the type of an error, for one whose text may hold an unknown secret."""
    return type(_first_of(error)).__name__


def places_of(error: BaseException) -> list[str]:
    """Return function, file and line of each frame, from where it was caught to where it began."""
    return [
        f"{frame.f_code.co_name} ({Path(frame.f_code.co_filename).name}:{line})"
        for frame, line in traceback.walk_tb(error.__traceback__)
    ]


def _first_of(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
