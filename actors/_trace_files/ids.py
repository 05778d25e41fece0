"""Ids of messages and chains, read from text that people copy."""

import contextlib
from typing import Final

ID_MAX: Final = (1 << 64) - 1


def ids_of(text: str) -> tuple[int, ...]:
    """Return the possible meanings of an id, the likeliest first; empty if it is none.

    Traces show ids in hexadecimal, sometimes as `chain=...`. A program that prints the trace id of
    a client's last request shows a decimal number, which may look like a hexadecimal one.
    """
    digits = text.strip().removeprefix("chain=")
    found = []
    for base in (16, 10):
        with contextlib.suppress(ValueError):
            found.append(int(digits, base))
    return tuple(dict.fromkeys(each for each in found if 0 < each <= ID_MAX))


def client_name(chain: int) -> str:
    """Return the name of a Python client, which is the upper half of all its trace ids."""
    return f"client-{chain >> 32:x}"
