"""Reads the `Accept` header: which media types a client prefers (RFC 9110, section 12.5.1)."""

import re
from typing import Final

ACCEPT_CHARS_MAX: Final = 2048
"""Longest part of the header that is read: all of 32 KiB would block other requests for 0.1 s."""
_WEIGHT: Final = re.compile(r"0(\.[0-9]*)?|1(\.0*)?")


def weight_of(kind: str, accept: str) -> float:
    """How much a client prefers a media type: from 1 (most) down to 0 (not accepted).

    The most specific entry decides: `text/plain` before `text/*` before `*/*`. Parameters of media
    types are ignored.

    Args:
        kind: the media type in lower case, such as `text/plain`.
        accept: the header; if it is empty, the client accepts every type.
    """
    if not accept.strip():
        return 1.0
    weights: dict[str, float] = {}
    for entry in accept[:ACCEPT_CHARS_MAX].split(","):
        name, *parameters = (part.strip().lower() for part in entry.split(";"))
        weights[name] = max(weights.get(name, 0.0), _weight(parameters))
    ranges = (kind, f"{kind.partition('/')[0]}/*", "*/*")
    return next((weights[each] for each in ranges if each in weights), 0.0)


def _weight(parameters: list[str]) -> float:
    for each in parameters:
        name, _, value = each.partition("=")
        if name.rstrip() == "q" and _WEIGHT.fullmatch(value.lstrip()):
            return float(value)
    return 1.0
