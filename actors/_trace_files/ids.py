"""Parses the trace ids that users paste, and derives client names from trace ids."""

import contextlib
from typing import Final

ID_MAX: Final = (1 << 64) - 1


def ids_of(text: str) -> tuple[int, ...]:
    """Return the ids that `text` may denote, likeliest first.

    Accepts hexadecimal, as traces print it, and decimal, with an optional `chain=` prefix.
    """
    digits = text.strip().removeprefix("chain=")
    found = []
    for base in (16, 10):
        with contextlib.suppress(ValueError):
            found.append(int(digits, base))
    return tuple(dict.fromkeys(each for each in found if 0 < each <= ID_MAX))


def client_name(chain: int) -> str:
    """Return the name of the Python client that created a trace id, from the id's upper half."""
    return f"client-{chain >> 32:x}"
