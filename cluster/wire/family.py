"""Groups messages into families, and creates their readers and writers.

A family holds messages that are used together, so that a program loads only what it needs. Most
programs use few message types, so each reader and writer is created on first use.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias

import attrs

from cluster.wire.client_messages import DEADLINE_FIELD
from cluster.wire.compiled import compile_reader, compile_writer
from cluster.wire.formats.values import Columns

RowReader: TypeAlias = Callable[[list[Any]], Any]
Reader: TypeAlias = tuple[type[Any], int, RowReader]
"""The message type, the position of the deadline in its row (0 if it has none), and the function
that reads a row."""

Writer: TypeAlias = tuple[int, Callable[[Any], list[Any]]]
"""The position of the deadline in the row (0 if it has none), and the function that creates the
row."""


class MessageFamily:
    """A group of message types, indexed by tag.

    Args:
        types: maps each tag to its message type.
        columns: maps a type to its list fields that must have the same length.
        rare: maps a type to the first of the trailing fields that are omitted on the wire when all
            of them are empty.
    """

    def __init__(
        self,
        types: Mapping[int, type[Any]],
        columns: Mapping[type[Any], Columns],
        rare: Mapping[type[Any], str],
    ) -> None:
        self.types: Final = types
        self.tags: Final = {kind: tag for tag, kind in types.items()}
        self.columns: Final = columns
        self._rare = rare

    def reader(self, tag: int) -> Reader:
        """Create the reader for messages with this tag."""
        kind = self.types[tag]
        general = self.general_reader(kind)
        read = compile_reader(kind, self._rare.get(kind), self.columns.get(kind), general)
        return kind, _deadline_at(kind), read

    def general_reader(self, kind: type[Any]) -> RowReader:
        """Create the slower reader that accepts any valid row and explains invalid ones."""
        columns = self.columns.get(kind)

        def read(row: list[Any]) -> Any:
            from cluster.wire.formats.rows import read_row  # noqa: PLC0415 - few clients get here

            return read_row(row, kind, columns)

        return read

    def writer(self, kind: type[Any]) -> Writer:
        """Create the writer for messages of this type."""
        return _deadline_at(kind), compile_writer(kind, self.tags[kind], self._rare.get(kind))


def _deadline_at(kind: type[Any]) -> int:
    names = [field.name for field in attrs.fields(kind)]
    return names.index(DEADLINE_FIELD) + 1 if DEADLINE_FIELD in names else 0
