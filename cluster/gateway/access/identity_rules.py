"""Parses the identity file, and the results of a token verifier.

docs/security.md describes the file. Parsing is strict, so that nothing is left open by accident: an
unknown, empty or contradictory entry causes a one-line error that gives its location. No error
message contains a secret.
"""

import datetime as dt
import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NewType

import attrs
from attrs.validators import and_, ge, max_len, min_len, optional

from cluster.core.identity.identity import Identity, Scope
from cluster.core.identity.proofs import hint_of, key_of
from cluster.core.identity.rules import Rules, RulesError, TokenRule, VerifierRule, parse_secrets
from cluster.core.reserved_keys import cuts_a_name
from cluster.core.scheduling.usage import Quota
from cluster.core.types import KEY_BYTES_MAX
from cluster.parsing.converter import FieldError, exact, strict_converter, structure
from cluster.parsing.plugin_classes import CLASS_NAME
from cluster.parsing.toml import TOML_FORMS, TomlError, parse_toml

ENTRIES_MAX: Final = 10_000
"""The maximum number of tokens, and of certificate names."""
PREFIXES_MAX: Final = 100
"""The maximum number of key prefixes per identity."""

_ENTRY: Final = re.compile(r"(token|identity)\[([0-9]+)\](\.|: )")

Moment = NewType("Moment", int)
"""Milliseconds since the epoch, or 0 for never. In TOML, it is a date or a zoned date-time."""
Seconds = NewType("Seconds", int)
"""A `Moment` that is given in seconds since the epoch."""
Prefix = NewType("Prefix", bytes)


def _text(pattern: str, meaning: str, **more: Any) -> Any:
    """Declare a string field that must match a pattern."""

    def check(_: Any, field: "attrs.Attribute[str]", value: str) -> None:
        if not re.fullmatch(pattern, value) or not value.isprintable():
            raise ValueError(f"{field.name.rstrip('_')} is {meaning}")

    return attrs.field(validator=check, **more)


def _optional_limit() -> Any:
    return attrs.field(default=None, validator=optional(ge(1)))


@attrs.frozen(kw_only=True)
class _Grant:
    """The permissions and limits of one entry."""

    scopes: list[Scope] = attrs.field(validator=min_len(1))
    key_prefixes: list[Prefix] | None = attrs.field(
        default=None, validator=optional(and_(min_len(1), max_len(PREFIXES_MAX)))
    )
    connections_max: int | None = _optional_limit()
    requests_max: int | None = _optional_limit()
    request_bytes_max: int | None = _optional_limit()

    def __attrs_post_init__(self) -> None:
        """Refuse a prefix that opens a neighbour's keys, unless it is also listed with a `*`."""
        prefixes = self.key_prefixes or []
        for prefix in prefixes:
            if cuts_a_name(prefix) and prefix + b"*" not in prefixes:
                text = prefix.decode()
                raise ValueError(
                    f"the key prefix {text!r} also matches longer names, such as {text + '2'!r}; "
                    f"end it with a separator, as in {text + ':'!r}, or allow those with "
                    f"{text + '*'!r}"
                )

    def of(self, name: str) -> Identity:
        """Return an identity with this name and the entry's permissions and limits."""
        given = {each.name: getattr(self, f"{each.name}_max") for each in attrs.fields(Quota)}
        quota = Quota(**{name: limit for name, limit in given.items() if limit is not None})
        prefixes = dict.fromkeys(each.removesuffix(b"*") for each in self.key_prefixes or ())
        return Identity(name, frozenset(self.scopes), tuple(prefixes), quota)


@attrs.frozen(kw_only=True)
class _Named(_Grant):
    id: str = _text(r"[A-Za-z0-9._:@/+-]{1,64}", "1 to 64 letters, digits, or . _ : @ / + -")


@attrs.frozen(kw_only=True)
class _VerifierAnswer(_Named):
    expires: Seconds | None = None


@attrs.frozen(kw_only=True)
class _Token(_Named):
    sha256: str = _text(
        "[0-9a-fA-F]{64}",
        "the SHA-256 of a token, 64 hexadecimal digits; hypercache token makes both",
    )
    expires: Moment = Moment(0)


@attrs.frozen(kw_only=True)
class _Certificate(_Grant):
    certificate_name: str = _text(".+", "a name in a certificate")


@attrs.frozen(kw_only=True)
class _Peer:
    secret_file: str = _text(".*", "the name of a file", default="")
    required: bool = True


@attrs.frozen(kw_only=True)
class _Verifier:
    class_: str = _text(CLASS_NAME, "written as in my_module:MyVerifier")
    options: dict[str, Any] = attrs.field(factory=dict)


@attrs.frozen(kw_only=True)
class _File:
    peer: _Peer = _Peer()
    token: list[_Token] = attrs.field(factory=list, validator=max_len(ENTRIES_MAX))
    identity: list[_Certificate] = attrs.field(factory=list, validator=max_len(ENTRIES_MAX))
    anonymous: _Grant | None = None
    verifier: _Verifier | None = None


# --------------------------------------------------------------------------- rules


def parse_rules(text: str, read_secrets: Callable[[str], str]) -> Rules:
    """Parse the identity file.

    Args:
        text: the file's contents.
        read_secrets: returns the contents of the cluster secret file, given its name.

    Raises:
        RulesError: the file is invalid; no entry is skipped silently.
    """
    try:
        found = parse_toml(text)
        for each in ("token", "identity"):
            if isinstance(found.get(each), dict):
                raise RulesError(f"[{each}]: write [[{each}]], since there can be several")
        if found.get("anonymous") == {}:
            del found["anonymous"]  # an empty section is the same as none
        file = structure(_CONVERTER, found, _File, TOML_FORMS)
    except TomlError as error:
        raise RulesError(str(error)) from None
    except FieldError as error:
        raise RulesError(_ENTRY.sub(_place, str(error), count=1)) from None
    if not file.peer.secret_file:
        raise RulesError(
            "[peer] secret_file is missing: without a secret that nodes share, anybody could join "
            "as a node and read everything"
        )
    tokens = [
        TokenRule(bytes.fromhex(each.sha256), each.of(each.id), each.expires) for each in file.token
    ]
    anonymous, verifier = file.anonymous, file.verifier
    return Rules(
        tokens=_without_duplicates(
            "[[token]]: the same sha256", [(hint_of(each.digest), each) for each in tokens]
        ),
        certificates=_without_duplicates(
            "[[identity]]: the same certificate_name",
            [(each.certificate_name, each.of(each.certificate_name)) for each in file.identity],
        ),
        keys=tuple(map(key_of, parse_secrets(read_secrets(file.peer.secret_file)))),
        anonymous=None if anonymous is None else anonymous.of("anonymous"),
        admits_old_peers=not file.peer.required,
        verifier=None if verifier is None else VerifierRule(verifier.class_, verifier.options),
        secret_file=file.peer.secret_file,
    )


def parse_verified(row: Mapping[str, Any]) -> tuple[Identity, int]:
    """Parse a verifier's result for a token.

    Returns:
        The identity, and its expiry in milliseconds since the epoch, or 0 if it has none.

    Raises:
        RulesError: the result is invalid.
    """
    try:
        found = structure(_CONVERTER, _with_plain_texts(row), _VerifierAnswer)
    except FieldError as error:
        raise RulesError(str(error)) from None
    for name, value in row.items():
        if value is None and name != "expires":  # key_prefixes=None would allow all keys
            raise RulesError(f"{name} is None; leave it out if there is no limit")
    return found.of(found.id), found.expires or 0


def _with_plain_texts(parsed: Any) -> Any:
    """Convert `str` subclasses, such as enum members and XML text nodes, to plain `str`."""
    match parsed:
        case str():
            return str.__str__(parsed)
        case list():
            return list(map(_with_plain_texts, parsed))
        case Mapping():
            return {name: _with_plain_texts(value) for name, value in parsed.items()}
    return parsed


def _place(entry: re.Match[str]) -> str:
    """Format an entry's location for an error message, numbering entries from 1."""
    table, index = entry.group(1, 2)
    return f"[[{table}]] {int(index) + 1}: "


def _without_duplicates(what: str, pairs: Sequence[tuple[Any, Any]]) -> dict[Any, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise RulesError(f"{what} appears twice; remove one")
    return found


def _moment(value: Any, _: Any) -> int:
    if isinstance(value, dt.date) and not isinstance(value, dt.datetime):
        value = dt.datetime(value.year, value.month, value.day, tzinfo=dt.UTC)
    if not isinstance(value, dt.datetime) or value.tzinfo is None:
        raise FieldError(
            "expected a date or a timestamp with a time zone, as in 2030-01-31 or "
            "2030-01-31T12:00:00Z"
        )
    return max(1, round(value.timestamp() * 1000))  # 0 would mean that it never expires


def _seconds(value: Any, _: Any) -> int:
    if not (type(value) is int or type(value) is float) or not 0 <= value < math.inf:
        raise FieldError("expected a time in seconds since 1970, as in a JWT")
    return max(1, round(value * 1000))  # as in `_moment`


def _prefix(value: Any, _: Any) -> bytes:
    prefix = exact(value, str).encode()
    if not 1 <= len(prefix.removesuffix(b"*")) <= KEY_BYTES_MAX:
        raise FieldError(f"expected a string of 1 to {KEY_BYTES_MAX} bytes before any final *")
    return prefix


_CONVERTER: Final = strict_converter()
_CONVERTER.register_structure_hook(Moment, _moment)
_CONVERTER.register_structure_hook(Seconds, _seconds)
_CONVERTER.register_structure_hook(Prefix, _prefix)
