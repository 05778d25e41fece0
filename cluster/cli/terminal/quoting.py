r"""Keeps users' text on one line: it is quoted if it would break the line, or control the terminal.

Keys and values are any bytes. Most print unchanged. Others are written as shells quote them:
`$'a\nb'` is the key of three characters whose middle one is a newline. Bash and zsh convert that to
the key itself. If it reaches a command unconverted, through a pipe, the command does so.

Text from other machines (names, reasons, errors) is only for reading: `harmless` writes its control
characters as escapes.
"""

import os
import re
from typing import Final

from cluster.errors import ConfigError

_UNPRINTABLE: Final = "\0-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ufeff\ud800-\udfff"
"""Control characters, line separators, characters that change the writing direction, the byte order
mark, which readers of files drop, and bytes that are not UTF-8 (as surrogates)."""

_UNPRINTABLE_ONE: Final = re.compile(f"[{_UNPRINTABLE}]")
_TO_QUOTE: Final = re.compile(f"[{_UNPRINTABLE}'\\\\]")
_QUOTED: Final = re.compile(r"\$'((?:[^'\\]|\\.)*)'", re.DOTALL)
_NOT_A_PLAIN_KEY: Final = re.compile(
    r"""
    ^\s | \s$ | [\xa0\u200b\u2060]              # white space that is easily overlooked
    | ^\# | \s\# | ^(//|--|;|export)\s          # a comment, or a line of a script
    | ^(b|[\[{]\s*)?["'`\u2018\u201c\u201e]     # quotes, also of Python and JSON
    | ^\d+(\)|[.:]?\s) | ^[-*+\u2022]\s         # an item of a list
    | [,;]$                                     # a separator
    """,
    re.VERBOSE,
)
_ESCAPE: Final = re.compile(rb"\\(x[0-9A-Fa-f]{1,2}|[\x80-\xff]+|.)", re.DOTALL)
_NAMED: Final = {"\n": r"\n", "\r": r"\r", "\t": r"\t", "\x1b": r"\e", "'": r"\'", "\\": r"\\"}
_MEANING: Final = {name[1]: character for character, name in _NAMED.items()}


def quoted(data: bytes) -> str:
    """Return text unchanged if it stays on its line and does not look quoted, else quoted."""
    text = data.decode(errors="surrogateescape")
    if _UNPRINTABLE_ONE.search(text) or text.startswith("$'"):
        return f"$'{_TO_QUOTE.sub(_escape, text)}'"
    return text


def quoted_key(key: bytes) -> str:
    """Quote a key like other text, and also if a command line would misread it.

    It would if the key looks like an option, or would be doubtful in a list.
    """
    text = key.decode(errors="surrogateescape")
    if text.startswith(("-", "$'")) or is_doubtful(text):
        return f"$'{_TO_QUOTE.sub(_escape, text)}'"
    return text


def is_doubtful(text: str) -> bool:
    """Return whether a key in a list may be more than a key: padded, numbered, a comment, ...

    Nothing that `quoted_key` returns is doubtful.
    """
    is_odd = text.startswith("$'") or _UNPRINTABLE_ONE.search(text) or _NOT_A_PLAIN_KEY.search(text)
    return bool(is_odd) and not _QUOTED.fullmatch(text)


def unquoted(text: str) -> bytes:
    """Return the bytes of an argument, or those that `quoted` has made it from.

    Raises:
        ConfigError: the argument is quoted and has an unknown escape.
    """
    match = _QUOTED.fullmatch(text)
    if match is None:
        return os.fsencode(text)

    def meaning(escape: re.Match[bytes]) -> bytes:
        name = escape[1].decode(errors="replace")
        if name in _MEANING:
            return _MEANING[name].encode()
        if name[0] == "x" and len(name) > 1:  # a byte, which may be part of a character
            return bytes((int(name[1:], 16),))
        raise ConfigError(
            rf"{text!r:.80}: \{name} is not a valid escape between $' and '; use \n \r \t \e \' "
            r"\\ and \x with two digits"
        )

    return _ESCAPE.sub(meaning, os.fsencode(match[1]))


def unquoted_prefix(text: str) -> bytes:
    """Return the bytes of `--prefix`. A `*` must be quoted, because it looks like a wildcard.

    Raises:
        ConfigError: the argument has an unquoted `*`, or an unknown escape.
    """
    if "*" in text and not _QUOTED.fullmatch(text):
        raise ConfigError(
            r"""--prefix is not a pattern: leave out the *, or write "\$'a*b'" for a literal one"""
        )
    return unquoted(text)


def split_pair(text: str) -> tuple[str, str] | None:
    """Split `KEY=VALUE`; a quoted key stays quoted. Returns None if there is no `=`."""
    match = _QUOTED.match(text)
    at = text.find("=", match.end() if match else 0)
    if match and at != match.end():
        at = text.find("=")  # the key only looked quoted
    return None if at < 0 else (text[:at], text[at + 1 :])


def harmless(text: str) -> str:
    r"""Return text on one line, with control characters as escapes such as `\x1b`.

    A terminal would obey the characters themselves, whoever wrote the text.
    """
    return _UNPRINTABLE_ONE.sub(_escape, text)


def _escape(match: re.Match[str]) -> str:
    character = match[0]
    named = _NAMED.get(character)
    if named is not None:
        return named
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))
