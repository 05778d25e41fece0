"""Validates the arguments of control requests.

Arguments arrive as numbers and strings over the wire, but only as strings in a URL. Every error
message is one line that names the topic and the argument.
"""

import base64
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import Annotated, Any, Final, TypeAlias

import attrs

from actors.tracing import ids_of
from cluster.core.globs import ALL_KEYS
from cluster.core.identity.identity import UNRESTRICTED, ForbiddenError, Identity, Scope
from cluster.core.messages.operations import FailureDetail
from cluster.core.types import CoreError, check_key
from cluster.errors import Forbidden, InvalidKey, InvalidValue
from cluster.parsing.converter import FieldError, exact, strict_converter, structure

Name: TypeAlias = Annotated[str, "not empty"]

ARGUMENT_CHARS_MAX: Final = 8192
"""The maximum length of a string argument."""


@attrs.frozen
class Arguments:
    """The arguments of one control request.

    Every method raises `InvalidValue`, or `InvalidKey` for keys, if the argument is invalid.
    """

    topic: str
    given: Mapping[str, Any]
    asker: Identity = UNRESTRICTED
    """The identity that makes the request. Replies show only keys that it may read."""

    def allow(self, *names: str) -> None:
        """Reject any argument that is not in `names`."""
        for name in self.given:
            if name not in names:
                known = ", ".join(names) or "none"
                text = f"{self.topic}: unknown argument {name!r:.80}; known: {known}"
                raise InvalidValue(text).with_detail(FailureDetail.UNKNOWN_ARGUMENT)

    def has(self, *names: str) -> bool:
        """Whether at least one of these arguments was given."""
        return any(name in self.given for name in names)

    def need(self, *names: str) -> None:
        """Reject the request if any of these arguments is missing."""
        for name in names:
            if name not in self.given:
                raise InvalidValue(f"{self.topic}: needs {name}")

    def text(self, name: str) -> str:
        """Return a string argument, or "" if it is missing."""
        what = f"a string of up to {ARGUMENT_CHARS_MAX} characters"
        return self._converted(name, self.given.get(name, ""), str, what)

    def raw(self, name: str) -> bytes:
        """Return bytes, given either as text in `name` or as base64 in `<name>_b64`."""
        encoded = f"{name}_b64"
        if not self.has(encoded):
            return self.text(name).encode(errors="surrogateescape")
        if self.has(name):
            raise InvalidValue(f"{self.topic}: give {name} or {encoded}, not both")
        try:
            return base64.b64decode(self.text(encoded), validate=True)
        except ValueError:
            raise InvalidValue(f"{self.topic}: {encoded} is not valid base64") from None

    def pattern(self) -> bytes:
        """Return the key pattern given in `match` or `match_b64`. Without one, all keys match."""
        return self.raw("match") if self.has("match", "match_b64") else ALL_KEYS

    def key(self) -> bytes:
        """Return the record key given in `key` or `key_b64`."""
        if not self.has("key", "key_b64"):
            raise InvalidKey(f"{self.topic}: needs key=")
        try:
            return check_key(self.raw("key"))
        except CoreError as error:
            raise InvalidKey(f"{self.topic}: {error}") from None

    def check_keys(self, keys: Iterable[bytes], scopes: Collection[Scope] = ()) -> None:
        """Raise `Forbidden` unless the caller may access these keys and has these extra scopes."""
        try:
            self.asker.check(scopes, keys)
        except ForbiddenError as error:
            raise Forbidden(str(error)) from None

    def whole(self, name: str, default: int, low: int, high: int) -> int:
        """Return an integer argument within the bounds. It may be given as a string."""
        return self._within(name, default, int, (low, high), f"an integer from {low} to {high}")

    def number(self, name: str, default: float, low: float, high: float) -> float:
        """Return a numeric argument within the bounds. It may be given as a string."""
        what = f"a number from {low:g} to {high:.12g}"
        return self._within(name, default, float, (low, high), what)

    def flag(self, name: str) -> bool:
        """Return a boolean argument, or False if it is missing."""
        return self._converted(name, self.given.get(name, False), bool, "true or false")

    def names(self, name: str) -> list[str]:
        """Return a list of names, given as a list or as a comma-separated string."""
        value = self.given.get(name, [])
        if isinstance(value, str):
            value = self.text(name).split(",")
        return self._converted(name, value, list[Name], "a list of names, or a string such as a,b")

    def pairs(self, name: str) -> dict[str, Any]:
        """Return a mapping, given as an object or as a string such as `a=1,b=2`.

        In the string form, a name without a value (`a,b=2`) maps to None.
        """
        value = self.given.get(name, {})
        if isinstance(value, str):
            parts = [each.partition("=") for each in self.text(name).split(",")]
            value = {left: right if equals else None for left, equals, right in parts}
            if len(value) < len(parts):
                raise InvalidValue(
                    f"{self.topic}: {name} has more than one value for the same name"
                )
        what = "an object, or a string such as a=1,b=2"
        return self._converted(name, value, dict[Name, Any], what)

    def _within[N: (int, float)](
        self, name: str, default: N, kind: type[N], bounds: tuple[N, N], what: str
    ) -> N:
        given = self.given.get(name, default)
        with suppress(ValueError, OverflowError):
            if bounds[0] <= (number := structure(_CONVERTER, given, kind)) <= bounds[1]:
                return number
        raise InvalidValue(f"{self.topic}: {name} must be {what}, not {given!r:.40}")

    def _converted[T](self, name: str, value: Any, kind: type[T], what: str) -> T:
        """Convert a value to a type, or refuse it with a message that says what is expected."""
        try:
            return structure(_CONVERTER, value, kind)
        except ValueError, OverflowError:
            raise InvalidValue(f"{self.topic}: {name} must be {what}") from None

    def as_scalars(self) -> dict[str, Any]:
        """Return the arguments with lists and objects as strings, for a `ControlRequest`."""
        given = self.given.items()
        return {name: _scalar(value) for name, value in given if value not in ([], (), {})}

    def ids(self, name: str) -> tuple[int, ...]:
        """Parse a trace id in any displayed form. Return the candidates, most likely first."""
        ids = ids_of(self.text(name))
        if not ids:
            raise InvalidValue(f"{self.topic}: {name} must be a hexadecimal id of up to 16 digits")
        return ids


def _text(value: Any, kind: Any) -> str:
    text = exact(value, str)
    if len(text) > ARGUMENT_CHARS_MAX or (kind == Name and not text):
        raise FieldError("too long, or empty")
    return text


def _as_number[N: (int, float)](value: Any, kind: type[N]) -> N:
    return exact(kind(value) if type(value) in (str, int) else value, kind)


def _scalar(value: Any) -> Any:
    """Format a mapping or list as a comma-separated string. Return other values unchanged."""
    if isinstance(value, Mapping):
        return ",".join(name if item is None else f"{name}={item}" for name, item in value.items())
    if isinstance(value, list | tuple):
        return ",".join(value)
    return value


_CONVERTER: Final = strict_converter()
_CONVERTER.register_structure_hook(str, _text)
_CONVERTER.register_structure_hook_func(lambda kind: kind == Name, _text)
_CONVERTER.register_structure_hook(int, _as_number)
_CONVERTER.register_structure_hook(float, _as_number)
