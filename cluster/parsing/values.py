"""Parses option values as people write them: `250ms`, `64KiB`, `127.0.0.1:7946`, `QUORUM`.

Each function takes the text of one option and returns its value. Or it raises `ValueError` with
half a sentence that says what is wrong and what would be right; the caller adds the name of the
option. Every usual spelling is accepted that has only one meaning: `64 MiB`, `5 min`, `WARNING`,
`yes`. This module does not know which options exist.
"""

import enum
import ipaddress
import math
import os
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

NAME_LENGTH_MAX: Final = 64
PORT_MAX: Final = 65_535

_SECONDS: Final = {
    unit: seconds
    for seconds, units in (
        (0.001, ("ms", "msec", "msecs", "millisecond", "milliseconds")),
        (1.0, ("s", "sec", "secs", "second", "seconds")),
        (60.0, ("m", "min", "mins", "minute", "minutes")),
        (3600.0, ("h", "hr", "hrs", "hour", "hours")),
        (86_400.0, ("d", "day", "days")),
    )
    for unit in units
}
_BYTES: Final = {"b": 1, "byte": 1, "bytes": 1} | {
    f"{prefix}{ending}": base**power
    for power, prefix in enumerate("kmgt", 1)
    for ending, base in (("b", 1000), ("ib", 1024), ("i", 1024))
}
_QUANTITY: Final = re.compile(r"([0-9]+(?:\.[0-9]+)?) ?([A-Za-z]+)")
OFF: Final = dict.fromkeys(("off", "no", "none", "false"))
NEVER: Final = {"never": None, **OFF}
"""Words that stand for None."""
_NAME: Final = re.compile(r"[A-Za-z0-9._:-]+")
_HOST: Final = re.compile(r"(?=.{1,254}$)[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*\.?")
"""Matches an IPv4 address, and what the system can look up: no part of a name is empty or long."""
_URL: Final = re.compile(r"https?://[^\s/?#@]+(/[^\s?#]*)?", re.IGNORECASE)


def duration_s(text: str) -> float:
    """Return the seconds of a duration such as `250ms`, `2 s`, `1.5m`, `3 hours` or `1h30m`."""
    seconds, end = 0.0, 0
    for part in _QUANTITY.finditer(text):
        number, unit = part.groups()
        if unit != "M":  # some people do not read 5M as minutes, but 2S can only be seconds
            unit = unit.lower()
        if part.start() != end or unit not in _SECONDS:
            break
        seconds += float(number) * _SECONDS[unit]
        end = part.end()
        if text.startswith(" ", end):
            end += 1
    if not text or end < len(text):
        raise ValueError(
            f"{text!r:.80} is not a duration; write a number and ms, s, m, h or d, as in 2s"
        )
    return seconds


def duration_ms(text: str) -> int:
    """Return the whole milliseconds of a duration."""
    exact = duration_s(text) * 1000
    rounded = round(exact) if math.isfinite(exact) else 0
    if not math.isclose(exact, rounded, rel_tol=0, abs_tol=1e-6):
        raise ValueError(f"{text!r:.80} is not a whole number of milliseconds")
    return rounded


def size_bytes(text: str) -> int:
    """Return the bytes of a size such as `512B`, `64KiB`, `1 GiB` or `64MB` (64,000,000)."""
    match = _QUANTITY.fullmatch(text)
    number, unit = match.groups() if match else ("", "")
    if unit.lower() in {"k", "m", "g", "t"}:
        prefix = unit.upper()
        raise ValueError(
            f"{text!r:.80} is ambiguous; write {prefix}iB for powers of 1024, {prefix}B for "
            "powers of 1000"
        )
    if match is None or unit.lower() not in _BYTES:
        raise ValueError(
            f"{text!r:.80} is not a size; write a number and B, KiB, MiB or GiB, as in 64KiB"
        )
    size = float(number) * _BYTES[unit.lower()]
    if not size.is_integer():
        raise ValueError(f"{text!r:.80} is not a whole number of bytes")
    return int(size)


def size_text(size: float) -> str:
    """Format a number of bytes for people: `1.5 MiB`."""
    units = ["B", "KiB", "MiB", "GiB", "TiB"]
    while size >= 1024 and len(units) > 1:  # noqa: PLR2004 - of these units
        size /= 1024
        del units[0]
    unit = units[0]
    decimals = 0 if unit == "B" else 1
    return f"{size:.{decimals}f} {unit}"


def whole(text: str) -> int:
    """Parse a whole number in plain digits, perhaps grouped as in `1_000_000`."""
    if not re.fullmatch(r"[0-9]+(_[0-9]+)*", text):
        raise ValueError(f"{text!r:.80} is not a whole number")
    return int(text)


def number(text: str) -> float:
    """Parse a finite number."""
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not math.isfinite(value):
        raise ValueError(f"{text!r:.80} is not a number")
    return value


def between[N: (int, float)](parse: Callable[[str], N], low: str, high: str) -> Callable[[str], N]:
    """Limit `parse` to a range; the two bounds are written like the value."""

    def bounded(text: str) -> N:
        value = parse(text)
        if not parse(low) <= value <= parse(high):
            raise ValueError(f"{text!r:.80} is out of range; {low} to {high} is allowed")
        return value

    return bounded


def power_of_two(text: str) -> int:
    """Parse a whole number that is a power of two."""
    value = whole(text)
    if value & (value - 1) or not value:
        raise ValueError(f"{text!r:.80} is not a power of two, such as 256, 1024 or 4096")
    return value


def _known[T](values: Mapping[str, T], words: Iterable[str]) -> Callable[[str], T]:
    """Return a parser for a few words in small or large letters; an error lists `words`."""

    def parse(text: str) -> T:
        if text.lower() not in values:
            raise ValueError(f"{text!r:.80} is not one of {', '.join(words)}")
        return values[text.lower()]

    return parse


def one_of(*words: str, **others: str) -> Callable[[str], str]:
    """Return a parser for one of a few words; `others` maps further spellings to them."""
    return _known({word: word for word in words} | others, words)


def choice[E: enum.Enum](kind: type[E]) -> Callable[[str], E]:
    """Return a parser for the names of an enumeration's members."""
    return _known({each.name.lower(): each for each in kind}, [each.name for each in kind])


_TRUTHS: Final = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
}
truth: Final = _known(_TRUTHS, ("true", "false"))


def either[S, T](words: Mapping[str, S], parse: Callable[[str], T]) -> Callable[[str], S | T]:
    """Return a parser for some words with their values; all other texts go to `parse`."""
    return lambda text: words[text.lower()] if text.lower() in words else parse(text)


def name(text: str) -> str:
    """Check a name: 1 to 64 characters of `A-Z a-z 0-9 . _ : -`."""
    if not _NAME.fullmatch(text) or len(text) > NAME_LENGTH_MAX:
        raise ValueError(
            f"{text!r:.80} is not a valid name; 1 to {NAME_LENGTH_MAX} letters, digits, or . _ : "
            "- are allowed"
        )
    return text


def path(text: str) -> str:
    """Parse the path of an existing file; in a file of options, it may be relative to that file."""
    if not text or "\0" in text:
        raise ValueError(f"{text!r:.80} is not a file path")
    expanded = with_home(text)
    if expanded.partition("/")[0] == "~":
        raise ValueError(f"{text!r:.80} needs a home directory; set HOME, or write the whole path")
    check_one_meaning(text, text)
    return expanded


def with_home(text: str) -> str:
    """Replace `~` or `~user` at the beginning of a path by the home directory, as a shell does."""
    return text if "\0" in text else os.path.expanduser(text)  # noqa: PTH111 - keeps all others


def check_one_meaning(text: str, literal: str) -> None:
    """Refuse a path in a home directory if it also exists as written, at `literal`.

    Release 0.1.0 created folders named `~`. A node that passed one over would lose its records.
    """
    if with_home(text) != text and os.path.lexists(literal):
        raise ValueError(
            f"{text!r:.80} is ambiguous; write {with_home(text)} for the home directory, or "
            f"{os.path.abspath(literal)} for what exists under this name"  # noqa: PTH100 - a text
        )


def shown_path(text: str) -> str:
    """Return the path of a missing file for a message, unless it looks like no path.

    Then it may be a password that was written in the wrong place.
    """
    return text if re.search(r"[./\\]", text) else "the file that it names"


def new_path(text: str) -> str:
    """Parse the path of a file that will be created."""
    return path(text)


def host_port(text: str) -> str:
    """Check an address `host:port`; IPv6 is written `[::1]:7946`. Port 0 is allowed here."""
    if "://" in text:
        raise ValueError(f"{text!r:.80} is a URL; write host:port alone, as in 127.0.0.1:7946")
    host, colon, port = text.rpartition(":")
    if not colon or not re.fullmatch(r"[0-9]{1,5}", port) or int(port) > PORT_MAX:
        raise ValueError(f"{text!r:.80} is not an address; write host:port, as in 127.0.0.1:7946")
    if host.startswith("[") and host.endswith("]"):
        try:
            ipaddress.IPv6Address(host[1:-1])
        except ValueError:
            raise ValueError(f"{text!r:.80} has no IPv6 address in its brackets") from None
    elif ":" in host:
        raise ValueError(f"{text!r:.80} is ambiguous; write IPv6 as '[::1]:7946'")
    elif not _HOST.fullmatch(host):
        raise ValueError(f"{text!r:.80} has no host name; write host:port, as in 127.0.0.1:7946")
    return text


def completed(parse: Callable[[str], str], port: int) -> Callable[[str], str]:
    """Let a parser of addresses take a port alone, on loopback, and a host alone, with `port`."""

    def parse_completed(text: str) -> str:
        if text.lower() in _TRUTHS:  # meant to switch something on or off
            raise ValueError(f"{text!r} is not an address; write host:port, as in 127.0.0.1:{port}")
        if re.fullmatch(r"[0-9]+", text):
            return parse(f"127.0.0.1:{text}")
        is_host = _HOST.fullmatch(text) or (text.startswith("[") and text.endswith("]"))
        return parse(f"{text}:{port}" if is_host else text)

    return parse_completed


def host(text: str) -> str:
    """Check a host name without a port."""
    if not _HOST.fullmatch(text):
        raise ValueError(f"{text!r} is not a host name; write it alone, as in cache.example")
    return text


def http_url(text: str) -> str:
    """Check the URL of a service, without a query. Returns it without a slash at the end."""
    if not _URL.fullmatch(text):
        raise ValueError(f"{text!r:.80} is not a URL; write http://host:port or https://host:port")
    return text.rstrip("/")


def host_fixed_port(text: str) -> str:
    """Check an address that others dial: like `host_port`, but port 0 is refused."""
    if port_of(host_port(text)) == 0:
        raise ValueError(f"{text!r:.80} has port 0, which cannot be connected to")
    return text


def port_of(address: str) -> int:
    """Return the port of a checked address."""
    return int(address.rpartition(":")[2])


def host_of(address: str) -> str:
    """Return the host of a checked address, without the brackets of IPv6."""
    return address.rpartition(":")[0].removeprefix("[").removesuffix("]")


def is_wildcard(address: str) -> bool:
    """Whether a checked address means every interface, and so does not identify a machine."""
    host = host_of(address)
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return host == "0"  # the system reads it as 0.0.0.0


def is_local(address: str) -> bool:
    """Whether a checked address always leads to the machine that dials it."""
    host = host_of(address)
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower().removesuffix(".") == "localhost"
