"""The value and expiry of one key, while a command reads and changes them.

Redis knows strings only; clients of the SDK also store integers, lists and the like. So a command
reads `str`, `bytes` and integers as the same string. It keeps the type that it finds: an integer
that grows stays one for the SDK, and a string stays a string while it is valid UTF-8.
"""

import random
import re
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from typing import Final, TypeAlias

import attrs

from cluster.core.storage import record as rec
from cluster.core.storage.claims import is_claim
from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN, body_of_integer, integer_of_body
from cluster.core.storage.record import BYTES, STR
from cluster.core.types import CoreError
from cluster.redis.core.commands import recent
from cluster.redis.core.commands.answers import ErrorCause, Problem
from cluster.redis.core.commands.packed import (
    TYPE_NAMES,
    Collection,
    Hash,
    List,
    NoCollectionError,
    Set,
    SortedSet,
    body_of_collection,
    collection_of,
    items_in,
)

WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"
NOT_INTEGER: Final = "ERR value is not an integer or out of range"
SYNTAX: Final = "ERR syntax error"
NEWER_OPTION: Final = "ERR the option {} of Redis 8 is not supported"
UNUSUAL_FLOAT: Final = "ERR value is not a decimal number within the supported range"
TOO_LONG: Final = Problem(
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)",
    is_limit=True,
    cause=ErrorCause.VALUE_MAX,
)
TOO_LARGE: Final = Problem(
    "ERR the value would exceed the maximum value size (--value-max)",
    is_limit=True,
    cause=ErrorCause.VALUE_MAX,
)
MEMBERS_MAX: Final = 10_000
"""Most members of a collection: each command reads all of them, which takes some ms."""
TOO_MANY: Final = Problem(
    f"ERR a list, hash or set has at most {MEMBERS_MAX} members here",
    is_limit=True,
    cause=ErrorCause.NEEDS_ORDER,
)
PICKED_MAX: Final = 10_000
TOO_MANY_PICKS: Final = Problem(
    f"ERR value is out of range: at most {PICKED_MAX} are picked here", cause=ErrorCause.NEEDS_ORDER
)

_ITEM_BYTES_MAX: Final = 5 + 512
"""By how much one more argument makes a packed collection longer than the argument is, at most: the
result of a calculation may be stored in its place."""

_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_FLOAT_OF_C: Final = re.compile(
    rb"[-+]?(0x[0-9a-f.]++(p[-+]?\d++)?|(\d++\.?\d*+|\.\d++)(e[-+]?\d++)?)", re.IGNORECASE
)
_IGNORED_BY_DECIMAL: Final = re.compile(rb"[\x00-\x20_]")
_LONG_DOUBLE_CHARS_MAX: Final = 512
_LONG_DOUBLE_MIN: Final = Decimal("1.8225997659412373e-4951")
_LONG_DOUBLE_MAX: Final = Decimal("1.18973149535723176505e4932")
"""Beyond these, a `long double` of x86 is rounded to zero or infinity."""
_BYTES: Final = bytes((BYTES,))
_STR: Final = bytes((STR,))
CellState: TypeAlias = tuple[bytes | None, Collection | None, int, bool]
"""Body, or collection that is not packed; expiry, and whether it has changed."""


Patches: TypeAlias = Mapping[int, bytes]
"""New parts of a string, by their offsets. A string that is too short is padded with zeros."""


class CommandError(CoreError):
    """Raised by a command that cannot be executed; the message is the answer of Redis."""

    @property
    def problem(self) -> Problem:
        """The answer, with its fields if the message is a `Problem`."""
        return self.args[0] if isinstance(self.args[0], Problem) else Problem(self)


@attrs.define
class KeyCell:
    """The value and the expiry of one key, while commands are executed on it.

    A collection is packed only when `body` is read, so that not every command on the key encodes
    all of it.

    Attributes:
        expiry_ms: when it expires, on the wall clock; 0 means never.
        wall_ms: the wall clock.
        value_max: most bytes of a value.
        is_changed: whether a command has written the key, even if with the same value.
        seed: of random choices, with the wall clock; it tells cells of the same millisecond apart.
        is_claimed: whether the key is absent and has a claim, which a delete has to end.
        handled: members that commands have sorted or returned so far.
    """

    field_expiry_ms = 0
    """The earliest expiry among the fields of its hash. Only ordered databases have any."""
    _body: bytes | None
    expiry_ms: int
    wall_ms: int
    value_max: int
    is_changed: bool = False
    seed: int | bytes = attrs.field(default=0, kw_only=True, eq=False)
    is_claimed: bool = attrs.field(default=False, kw_only=True, eq=False)
    handled: int = attrs.field(default=0, init=False, eq=False)
    _unpacked: Collection | None = attrs.field(default=None, init=False, eq=False)
    """The collection that the key holds, if it has been read or changed."""
    _is_packed: bool = attrs.field(default=True, init=False)
    """Whether the body is that of the collection."""
    _bytes_max: int = attrs.field(default=0, init=False)
    """Most bytes that the collection can have when it is packed, if it is not."""
    _arguments: Sequence[bytes] = attrs.field(default=(), init=False, eq=False)
    """The arguments of the current command."""
    _rng: random.Random | None = attrs.field(default=None, init=False, eq=False)

    @property
    def rng(self) -> random.Random:
        """The random numbers of all commands on this cell."""
        if self._rng is None:
            self._rng = random.Random(f"{self.wall_ms} {self.seed!r}")  # noqa: S311 - no secret
        return self._rng

    def check_picks(self, count: int, size_bytes: int) -> None:
        """Raise `CommandError` if a command may not pick so many members."""
        del size_bytes  # the port sends the answer in pieces
        if count > PICKED_MAX:
            raise CommandError(TOO_MANY_PICKS)

    def counted[T](self, items: Iterable[T]) -> Iterable[T]:
        """Pass on some items. The limits of a request keep their number small."""
        return items

    def copy(self) -> "KeyCell":
        """Return a cell with the present value and expiry."""
        return KeyCell(self.body, self.expiry_ms, self.wall_ms, self.value_max)

    def reseed(self, seed: int) -> None:
        """Begin the random numbers anew, so that the choices from here on can be repeated."""
        self.seed, self._rng = seed, None

    @property
    def body(self) -> bytes | None:
        """The value as `encoding byte | value`, as in a record; None: the key is absent."""
        if not self._is_packed:
            assert self._unpacked, "an empty collection deletes the key"
            self._body, self._is_packed = body_of_collection(self._unpacked), True
        return self._body

    @body.setter
    def body(self, body: bytes | None) -> None:
        self._body = body
        self._unpacked = None
        self._is_packed = True

    @property
    def is_absent(self) -> bool:
        """Whether there is no value."""
        return self._is_packed and self._body is None

    def begin(self, arguments: Sequence[bytes]) -> CellState:
        """Prepare for a command; returns what `restore` needs if it fails.

        If the outcome may be too large, the value is packed first, so that it is not lost then.
        """
        self._arguments = arguments
        if not self._is_packed and not self._fits(len(self._unpacked or ()) + len(arguments)):
            _ = self.body  # reading it packs the collection
        unpacked = None if self._is_packed else self._unpacked
        return self._body, unpacked, self.expiry_ms, self.is_changed

    def restore(self, before: CellState) -> None:
        """Undo a failed command, given the state that `begin` has returned."""
        body, unpacked, self.expiry_ms, self.is_changed = before
        # If the body is untouched, the collection that was read from it stays valid.
        if unpacked is not None or not self._is_packed or self._body is not body:
            self._unpacked = unpacked
        self._body, self._is_packed = body, unpacked is None

    def _fits(self, count: int) -> bool:
        """Whether the collection certainly has no more bytes and members than it may."""
        return count <= MEMBERS_MAX and self._most_bytes() <= self.value_max

    def _most_bytes(self) -> int:
        """Most bytes that the collection can have after the current command."""
        size_max = len(self._body or b"") if self._is_packed else self._bytes_max
        more = sum(map(len, self._arguments)) + _ITEM_BYTES_MAX * len(self._arguments)
        return size_max + more

    def type_name(self) -> str:
        """The answer to TYPE."""
        if self.is_absent:
            return "none"
        with suppress(CommandError):
            self.string()
            return "string"
        with suppress(NoCollectionError):
            return TYPE_NAMES[type(self._collection())]
        return "msgpack"

    def string(self) -> bytes | None:
        """The value as string; None if the key is absent.

        Raises:
            CommandError: it holds another type of value.
        """
        if not self._is_packed:
            raise CommandError(WRONG_TYPE)
        body = self._body
        if body is None:
            return None
        if body[0] in (BYTES, STR):
            return body[1:]
        number = integer_of_body(body)
        if number is None:
            raise CommandError(WRONG_TYPE)
        return b"%d" % number

    def peek(self) -> bytes:
        """The same as `string`, but empty if the key is absent."""
        return self.string() or b""

    def patch(self, patches: Patches) -> None:
        """Overwrite parts of a string, and keep the expiry."""
        self.put(patched(self.peek(), patches, self.value_max))

    def put(self, string: bytes) -> None:
        """Replace the value by a string, and keep the expiry."""
        if len(string) > self.value_max:
            raise CommandError(TOO_LONG)
        body = self._body if self._is_packed else None
        if body is not None and body[0] == STR and is_utf8(string):
            self.body = _STR + string
        else:
            self.body = _BYTES + string
        self.is_changed = True

    def put_integer(self, number: int) -> None:
        """Replace the value by an integer: a string if the key holds one."""
        body = self.body
        if body is not None and body[0] in (BYTES, STR):
            self.body = body[:1] + b"%d" % number
        else:
            self.body = body_of_integer(number)
        self.is_changed = True

    def replace(self, string: bytes, expiry_ms: int = 0) -> None:
        """Replace a value of any type by a string, and set its expiry."""
        self.body = None
        self.put(string)
        self.expire_at(expiry_ms)

    def members[M: (List, Hash, Set, SortedSet)](self, kind: type[M]) -> M:
        """The collection that the key holds, to read or to change; an empty one if it is absent.

        Args:
            kind: `List`, `Hash`, `Set` or `SortedSet`.

        Raises:
            CommandError: it holds another type of value, or too many members.
        """
        if self.is_absent:
            return kind()
        try:
            if (len(self._unpacked or ()) or items_in(self._body or b"")) > MEMBERS_MAX:
                raise CommandError(TOO_MANY)
            found = self._collection()
        except NoCollectionError:
            raise CommandError(WRONG_TYPE) from None
        if type(found) is not kind:
            raise CommandError(WRONG_TYPE)
        return found

    def _collection(self) -> Collection:
        if self._unpacked is None:
            assert self._body is not None, "it is not absent"
            self._unpacked = recent.take(self._body) or collection_of(self._body)
        return self._unpacked

    def release(self) -> None:
        """Leave a large collection to the next cell with the same body, which may be this one."""
        if self._unpacked and (body := self.body) and recent.put(body, self._unpacked):
            self._unpacked = None

    def keep(self, collection: Collection) -> None:
        """Replace the value by a collection; an empty one deletes the key.

        One that was stored under a higher `value_max` may change as long as it does not grow.
        """
        if not collection:
            self.end()
            return
        if self._fits(len(collection)):
            self._bytes_max = self._most_bytes()
            self._unpacked = collection
            self._is_packed = False
            self.is_changed = True
            return
        self._unpacked = None  # it was changed
        if len(collection) > MEMBERS_MAX:
            raise CommandError(TOO_MANY)
        body = body_of_collection(collection)
        if len(body) > max(self.value_max, len(self._body or b"")):
            raise CommandError(TOO_LARGE)
        self.body, self.is_changed = body, True
        self._unpacked = collection

    def end(self) -> None:
        """Delete the key."""
        self.is_changed |= self.is_claimed or not self.is_absent
        self.body, self.expiry_ms = None, 0

    def expire_at(self, expiry_ms: int) -> None:
        """Set when the key expires, 0 for never; a time that has passed deletes it."""
        self.expiry_ms, self.is_changed = expiry_ms, True
        if 0 < expiry_ms <= self.wall_ms:
            self.end()


def patched_size(string: bytes | bytearray, patches: Patches, value_max: int) -> int:
    """Return the size that a string has with some patches; raises `CommandError` if too large."""
    size_bytes = max(len(string), *(offset + len(part) for offset, part in patches.items()))
    if size_bytes > value_max:
        raise CommandError(TOO_LONG)
    return size_bytes


def patched(string: bytes | bytearray, patches: Patches, value_max: int) -> bytes:
    """Return a copy of a string with some patches; raises as `patched_size`."""
    copy = bytearray(string)
    copy += bytes(patched_size(string, patches, value_max) - len(string))
    for offset, part in patches.items():
        copy[offset : offset + len(part)] = part
    return bytes(copy)


def integer(string: bytes) -> int:
    """Read an integer of 64 bits, as Redis does: no sign but a minus, and no leading zeros.

    Raises:
        CommandError: it is none.
    """
    number = int(string) if _INTEGER.fullmatch(string) else INTEGER_MAX + 1
    if not INTEGER_MIN <= number <= INTEGER_MAX:
        raise CommandError(NOT_INTEGER)
    return number


def integer_from(minimum: int, string: bytes, error: str) -> int:
    """Read an integer that is at least this large; else raise `CommandError` with this text."""
    with suppress(CommandError):
        if (number := integer(string)) >= minimum:
            return number
    raise CommandError(error)


def refuse_newer(word: bytes, options: Container[bytes]) -> None:
    """Raise `CommandError` if a word is one of these options, which only Redis 8 has."""
    if word.upper() in options:
        raise CommandError(NEWER_OPTION.format(word.upper().decode()))


def no_float(string: bytes, error: str) -> CommandError:
    """The error for a string that was not read as a number. Redis reads more, such as `0x10`."""
    return CommandError(UNUSUAL_FLOAT if _FLOAT_OF_C.fullmatch(string) else error)


def long_double_in(string: bytes, error: str) -> Decimal:
    """Read a decimal number exactly. Redis reads increments and timeouts as `long double`.

    Raises:
        CommandError: with the text `error`, if it is no number or does not fit that type.
    """
    if len(string) > _LONG_DOUBLE_CHARS_MAX or _IGNORED_BY_DECIMAL.search(string):
        raise no_float(string, error)
    try:
        number = Decimal(string.decode("ascii"))
    except InvalidOperation, ValueError:
        raise no_float(string, error) from None
    if number.is_nan():
        raise CommandError(error)
    always_fits = number.is_zero() or number.is_infinite()
    if not (always_fits or _LONG_DOUBLE_MIN < number.copy_abs() <= _LONG_DOUBLE_MAX):
        raise CommandError(error)
    return number


def count_in(arguments: Sequence[bytes], command: str = "") -> int:
    """Read the optional number of members that a command takes out; 1 if there is none.

    Args:
        arguments: those after the key.
        command: its name, if Redis names it in the error for further arguments.

    Raises:
        CommandError: it is no number from 0 on, or there are more arguments.
    """
    if len(arguments) > 1:
        wrong = f"ERR wrong number of arguments for '{command}' command"
        raise CommandError(wrong if command else SYNTAX)
    if not arguments:
        return 1
    if not arguments[0].isdigit():
        raise CommandError("ERR value is out of range, must be positive")
    return integer(arguments[0])


def is_utf8(string: bytes) -> bool:
    """Whether a string is valid UTF-8."""
    try:
        string.decode()
    except UnicodeDecodeError:
        return False
    return True


def cell_of(record: bytes | None, wall_ms: int, value_max: int, seed: int | bytes = 0) -> KeyCell:
    """Return the state of a key, as commands see it, from its record."""
    if record is None or not rec.is_visible(record, wall_ms):
        return KeyCell(None, 0, wall_ms, value_max, seed=seed, is_claimed=is_claim(record, wall_ms))
    return KeyCell(rec.body_of(record), rec.expiry_of(record), wall_ms, value_max, seed=seed)


def keys_of_script(words: Sequence[bytes]) -> tuple[list[bytes], list[bytes]]:
    """Divide the arguments after a script into keys and others.

    Raises:
        CommandError: their number is wrong.
    """
    count = integer(words[0])
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    if count > len(words) - 1:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    return list(words[1 : 1 + count]), list(words[1 + count :])
