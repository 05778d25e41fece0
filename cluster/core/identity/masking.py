"""Redacts anything that looks like a token or a password from a message.

Users put secrets in the wrong place, such as a token instead of the path of its hash file, or
another store's URL with its password. Error messages end up in logs, which more people can read.
"""

import re
from typing import Final

MASK: Final = "***"

_SECRETS: Final = (
    # As in redis://:PASSWORD@host:6379, and in user:PASSWORD@host:7946.
    (re.compile(r"(?<=//)[^\s/'\"@]+@"), f"{MASK}@"),
    (re.compile(r"(?<![^\s'\"(])[^\s:/'\"@]*:[^\s/'\"@]+@"), f"{MASK}@"),
    # A secret may contain slashes, and a URL that was parsed as a path has lost one.
    (re.compile(r"((?:hypercache|redis|valkey)s?://?)[^\s'\"]+@"), rf"\1{MASK}@"),
    # As in password = "hunter2", and in a URL's query.
    (
        re.compile(
            r"((?:password|passwd|secret|token|api_?key)['\"]? ?=)"
            r" ?(?!\.\.\.)['\"]?[^\s'\"&;)]+",
            re.IGNORECASE,
        ),
        rf"\1 {MASK}",
    ),
    (re.compile(r"\b(hc[tn]_)[\w-]+"), rf"\1{MASK}"),
    # A JSON web token.
    (re.compile(r"\beyJ[\w-]{8,}(?:\.[\w-]*)*"), MASK),
    # Random base64 or hex strings and UUIDs, unless they are part of a path or host name.
    (re.compile(r"(?<![\w./+-])[\w/+-]{20,}={1,2}(?!\w)"), MASK),
    (
        re.compile(
            r"(?<![\w./:+=-])(?=\w)(?:"
            r"(?=[^\s\d]{0,80}\d)(?=[^\sa-z]{0,80}[a-z])(?=[^\sA-Z]{0,80}[A-Z])[\w+-]{20,}"
            r"|(?=\d{0,80}[a-fA-F])[0-9a-fA-F]{32,}"
            r"|[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})"
            r"(?![\w./+=-])"
        ),
        MASK,
    ),
)


def masked(text: str) -> str:
    """Return the text with possible secrets replaced by `***`."""
    for pattern, mask in _SECRETS:
        text = pattern.sub(mask, text)
    return text
