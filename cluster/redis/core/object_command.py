"""OBJECT: what can be said about the way in which a value is stored.

Programs ask for the encoding to learn whether a value is still small. So it is the one that Redis
7.4 with its default settings would choose if the value were written anew.
"""

from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from typing import Final

from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.cell import WRONG_TYPE, CommandError, integer
from cluster.redis.core.commands.interface import Value
from cluster.redis.core.commands.packed import Hash, List, Set, SortedSet

_EMBEDDED_BYTES: Final = 44
_PACKED_MEMBERS: Final = 128
_PACKED_FIELDS: Final = 512
_PACKED_INTEGERS: Final = 512
_PACKED_MEMBER_BYTES: Final = 64
_PACKED_LIST_BYTES: Final = 8 * 1024
"""Up to these sizes, Redis uses its compact encodings."""
_ELEMENT_BYTES: Final = 2
"""About what a packed list adds to each element."""


def inspect(cell: Value, subcommand: bytes) -> Answer:
    """OBJECT ENCODING | REFCOUNT | IDLETIME | FREQ key. The subcommand is checked already."""
    if cell.is_absent:
        return None
    match subcommand.upper():
        case b"ENCODING":
            return _encoding(cell)
        case b"REFCOUNT":
            return 1  # keys share no values
        case _:
            raise CommandError("ERR nodes do not track the idle time and frequency of each key")


def _encoding(cell: Value) -> bytes:
    match cell.type_name():
        case "string":
            return _text_encoding(cell.string() or b"")
        case "list":
            return _list_encoding(cell)
        case "hash":
            fields = cell.members(Hash)
            is_small = len(fields) <= _PACKED_FIELDS and _are_short(chain(fields, fields.values()))
            compact = b"listpackex" if cell.field_expiry_ms else b"listpack"
            return compact if is_small else b"hashtable"
        case "set":
            return _set_encoding(cell)
        case "zset":
            members = cell.members(SortedSet)
            is_small = len(members) <= _PACKED_MEMBERS and _are_short(members)
            return b"listpack" if is_small else b"skiplist"
        case "stream":
            return b"stream"
        case _:  # a value of the Python client
            raise CommandError(WRONG_TYPE)


def _text_encoding(string: bytes) -> bytes:
    if _is_integer(string):
        return b"int"
    return b"embstr" if len(string) <= _EMBEDDED_BYTES else b"raw"


def _list_encoding(cell: Value) -> bytes:
    size_bytes = 0
    for element in cell.members(List):
        size_bytes += len(element) + _ELEMENT_BYTES
        if size_bytes > _PACKED_LIST_BYTES:
            return b"quicklist"
    return b"listpack"


def _set_encoding(cell: Value) -> bytes:
    members = cell.members(Set)
    if len(members) <= _PACKED_INTEGERS and all(map(_is_integer, members)):
        return b"intset"
    return b"listpack" if len(members) <= _PACKED_MEMBERS and _are_short(members) else b"hashtable"


def _are_short(strings: Iterable[bytes]) -> bool:
    return all(len(string) <= _PACKED_MEMBER_BYTES for string in strings)


def _is_integer(string: bytes) -> bool:
    with suppress(CommandError):
        integer(string)
        return True
    return False
