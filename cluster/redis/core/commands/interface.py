"""What a command needs of a key and of its collection, wherever they are stored.

In an ordinary database a key is one record (`cell`, `packed`). In an ordered database each member
has rows of its own (`redis.core.ordered.commands`), so a command asks only for the members that it
needs. A command that has changed a collection passes it to `keep`. It changes none while it
iterates.
"""

import random
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Protocol, overload

from cluster.redis.core.commands.cell import Patches
from cluster.redis.core.commands.packed import Hash, List, Ranked, Set, SortedSet


class Elements(Protocol):
    """A list. Places count from 0, and are within the list."""

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...
    def __getitem__(self, at: int, /) -> bytes: ...
    def __setitem__(self, at: int, element: bytes, /) -> None: ...

    def part(self, places: range) -> list[bytes]:
        """The elements at these places."""

    def find(self, element: bytes, compared_max: int, *, is_left: bool) -> Iterator[int]:
        """The distances from one end of the elements that equal this one, below `compared_max`."""

    def push(self, elements: Sequence[bytes], *, is_left: bool) -> None:
        """Add elements at one end, one after the other."""

    def take(self, count: int, *, is_left: bool) -> list[bytes]:
        """Remove up to this many elements at one end, one after the other."""

    def trim(self, places: range) -> None:
        """Keep only the elements at these places."""

    def insert(self, at: int, element: bytes, /) -> None:
        """Add an element before a place, or after the last one."""

    def remove_equal(self, element: bytes, count: int) -> int:
        """Remove the first that equal an element, the last if negative, all if 0; says how many."""


class Named[V](Protocol):
    """A hash, set or sorted set: names with values, as in a `dict`."""

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...
    def __contains__(self, name: object, /) -> bool: ...
    def __setitem__(self, name: bytes, value: V, /) -> None: ...

    def get(self, name: bytes, /) -> V | None:
        """The value of a name; None if it is absent."""

    def among(self, names: Iterable[bytes], /) -> Mapping[bytes, V]:
        """The values of those of some names that are there, and maybe of others."""

    def remove(self, names: Iterable[bytes], /) -> None:
        """Remove those of some names that are there."""

    def update(self, pairs: Iterable[tuple[bytes, V]], /) -> None:
        """Set the values of names."""

    def copy(self) -> dict[bytes, V]:
        """All names with their values, as a new `dict`."""

    def items(self) -> Iterable[tuple[bytes, V]]:
        """All names with their values."""

    def values(self) -> Iterable[V]:
        """All values."""

    def page(self, cursor: int, count: int) -> tuple[int, Iterable[tuple[bytes, V]]]:
        """The next cursor of a scan, 0 at its end, and about `count` items from this one on."""

    def candidates(self, rng: random.Random, count: int) -> Mapping[bytes, V]:
        """Members among which `count` can be picked by chance: all, or more than that many."""


class Scores(Named[float], Protocol):
    """A sorted set."""

    def by_score(
        self, min_score: float, max_score: float, *, is_reversed: bool, skip: int = 0
    ) -> Iterable[Ranked]:
        """The members with scores from `min_score` to `max_score`, in order, after `skip`."""

    def count(self, min_score: float, max_score: float) -> int:
        """How many members `by_score` would give."""

    def rank(self, name: bytes, score: float) -> int:
        """The place of a member."""

    def by_name(
        self, start: bytes, stop: bytes | None, *, is_reversed: bool, skip: int = 0
    ) -> Iterable[Ranked]:
        """The same for the names from `start` on and before `stop`, if there is one."""


class Value(Protocol):
    """The value and the expiry of one key; `KeyCell` explains each part."""

    expiry_ms: int
    field_expiry_ms: int
    wall_ms: int
    value_max: int
    handled: int

    @property
    def rng(self) -> random.Random:
        """Random numbers."""

    @property
    def is_absent(self) -> bool:
        """Whether there is no value."""

    def check_picks(self, count: int, size_bytes: int) -> None:
        """Raise an error if a command may not pick so many members, of so many bytes in all."""

    def counted[T](self, items: Iterable[T]) -> Iterable[T]:
        """Pass on some items, each as a step of work. An ordered database may pause in between."""

    def type_name(self) -> str:
        """The answer to TYPE."""

    def string(self) -> bytes | None:
        """The value as string."""

    def peek(self) -> bytes | bytearray:
        """The string, for a command that reads a part of it. The next change may alter it."""

    def patch(self, patches: Patches) -> None:
        """Overwrite parts of a string, and keep the expiry."""

    def put(self, string: bytes) -> None:
        """Replace a string, and keep the expiry."""

    def put_integer(self, number: int) -> None:
        """Replace a string by an integer, and keep the expiry."""

    def replace(self, string: bytes, expiry_ms: int = 0) -> None:
        """Replace a value of any type, and its expiry."""

    @overload
    def members(self, kind: type[List]) -> Elements: ...
    @overload
    def members(self, kind: type[Hash]) -> Named[bytes]: ...
    @overload
    def members(self, kind: type[Set]) -> Named[None]: ...
    @overload
    def members(self, kind: type[SortedSet]) -> Scores: ...

    def keep(self, collection: Any) -> None:
        """Store what `members` has returned, after a change."""

    def end(self) -> None:
        """Delete the key."""

    def expire_at(self, expiry_ms: int) -> None:
        """Set when the key expires."""
