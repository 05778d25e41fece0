"""Union, intersection and difference of sets and sorted sets, and the commands that store them.

HyperLogLogs are sets that can only be counted and united. Their commands count their work here, so
that long ones run in slices. Bitmaps are sets of numbers.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice, repeat, takewhile
from math import isnan
from operator import add
from typing import Any, Final, TypeAlias

import attrs

from cluster.redis.core.commands.answers import OK, Answer, SetMembers
from cluster.redis.core.commands.bits.bitmaps import combined
from cluster.redis.core.commands.cell import (
    SYNTAX,
    CommandError,
    integer,
    integer_from,
    refuse_newer,
)
from cluster.redis.core.commands.hyperloglog.commands import count_of, merged, pfadd
from cluster.redis.core.commands.sorted_sets import members_answer, range_to_store, score_in
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows
from cluster.redis.core.ordered.commands.members import RowSet, RowSortedSet
from cluster.redis.core.ordered.rows import batches

SKETCH_STEPS: Final = 100
"""The work of reading a sketch."""
HASHED_BYTES: Final = 64
"""An element is one step, and one more for so many of its bytes."""

_Items: TypeAlias = Iterable[tuple[bytes, float]]
_Join: TypeAlias = Callable[[float, float], float]
_JOINS: Final[Mapping[bytes, _Join]] = {b"SUM": add, b"MIN": min, b"MAX": max}
_NEGATIVE_LIMIT: Final = "ERR LIMIT can't be negative"


@attrs.define
class _Source:
    """A set, whose members have the score 1, or a sorted set; with the factor for its scores."""

    key: bytes
    members: RowSet | RowSortedSet
    weight: float = 1.0

    def __len__(self) -> int:
        return len(self.members)

    def items(self) -> _Items:
        if isinstance(self.members, RowSet):
            return zip(self.members.names(), repeat(self.weight))
        return ((name, _zero_if_nan(self.weight * score)) for name, score in self.members.items())

    def among(self, names: Iterable[bytes]) -> dict[bytes, float]:
        found = self.members.among(names).items()
        return {name: self.weight * (1.0 if score is None else score) for name, score in found}


_Operation: TypeAlias = Callable[[Sequence[_Source], _Join], _Items]


def _zero_if_nan(score: float) -> float:
    return 0.0 if isnan(score) else score


def _union(sources: Sequence[_Source], join: _Join) -> _Items:
    sources[0].members.foresee(read=sum(map(len, sources)))
    found = dict[bytes, float]()
    for source in sorted(sources, key=len):  # as Redis does; the rounding of sums depends on it
        for name, score in source.items():
            found[name] = _zero_if_nan(join(found[name], score)) if name in found else score
    return found.items()


def _intersection(sources: Sequence[_Source], join: _Join, limit: int = 0) -> _Items:
    smallest, *others = sorted(sources, key=len)
    # All its members are looked up in its repetitions, and in the first other source.
    repetitions = len([*takewhile(lambda each: each.key == smallest.key, others)])
    passes = min(repetitions + 2, len(sources))
    smallest.members.foresee(read=passes * min(len(smallest), limit or len(smallest)))
    for some in batches(smallest.items()):
        totals = dict(some)
        for other in others:
            found = other.among(totals).items()
            totals = {name: _zero_if_nan(join(totals[name], score)) for name, score in found}
        yield from totals.items()


def _difference(sources: Sequence[_Source], _: _Join) -> _Items:
    first, others = sources[0], {each.key: each for each in sources[1:] if each}.values()
    first.members.foresee(read=len(first) * (2 if others else 1))
    for rest in map(dict, batches(first.items())):
        for other in others:
            for name in other.members.among(rest):
                del rest[name]
        yield from rest.items()


def _store(
    keys: KeyRows, key: bytes, kind: type[RowSet | RowSortedSet], items: list[tuple[bytes, Any]]
) -> int:
    cell = keys.cell(key)
    cell.end()
    members = cell.collection(kind)
    members.foresee(written=len(items))
    members.update(items)
    cell.keep(members)
    return len(items)


def _count_common(sources: Sequence[_Source], limit: int) -> int:
    return sum(1 for _ in islice(_intersection(sources, add, limit), limit or None))


# ---------------------------------------------------------------------- sets


def _set_sources(keys: KeyRows, names: Iterable[bytes]) -> list[_Source]:
    return [_Source(key, keys.cell(key).collection(RowSet)) for key in names]


def _sets(operation: _Operation, keys: KeyRows, names: Iterable[bytes]) -> Answer:
    return SetMembers(name for name, _ in operation(_set_sources(keys, names), add))


def _store_sets(operation: _Operation, keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    found = operation(_set_sources(keys, arguments[1:]), add)
    return _store(keys, arguments[0], RowSet, [(name, None) for name, _ in found])


@ON_ROWS.executes("sunion")
def _sunion(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _sets(_union, keys, arguments)


@ON_ROWS.executes("sinter")
def _sinter(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _sets(_intersection, keys, dict.fromkeys(arguments))


@ON_ROWS.executes("sdiff")
def _sdiff(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _sets(_difference, keys, arguments)


@ON_ROWS.executes("sunionstore")
def _sunionstore(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _store_sets(_union, keys, arguments)


@ON_ROWS.executes("sinterstore")
def _sinterstore(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _store_sets(_intersection, keys, [arguments[0], *dict.fromkeys(arguments[1:])])


@ON_ROWS.executes("sdiffstore")
def _sdiffstore(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _store_sets(_difference, keys, arguments)


@ON_ROWS.executes("sintercard")
def _sintercard(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    stop = 1 + integer_from(1, arguments[0], "ERR numkeys should be greater than 0")
    if stop > len(arguments):
        raise CommandError("ERR Number of keys can't be greater than number of args")
    limit = 0
    for at in range(stop, len(arguments), 2):
        if arguments[at].upper() != b"LIMIT" or at + 1 == len(arguments):
            raise CommandError(SYNTAX)
        limit = integer_from(0, arguments[at + 1], _NEGATIVE_LIMIT)
    return _count_common(_set_sources(keys, dict.fromkeys(arguments[1:stop])), limit)


# ---------------------------------------------------------------------- sorted sets

_WEIGHED: Final = (b"WEIGHTS", b"AGGREGATE")


@attrs.define
class _Combination:
    """The sources and options of a command that combines sorted sets."""

    sources: list[_Source]
    join: _Join = add
    has_scores: bool = False
    limit: int = 0

    def answer(self, operation: _Operation) -> Answer:
        """Return the members of the result in the order of their scores."""
        ranked = sorted((score, name) for name, score in operation(self.sources, self.join))
        return members_answer(ranked, has_scores=self.has_scores)

    def store(self, operation: _Operation, keys: KeyRows, key: bytes) -> int:
        """Replace a key by the result; returns how many members that has."""
        return _store(keys, key, RowSortedSet, list(operation(self.sources, self.join)))


def _sources(keys: KeyRows, arguments: Sequence[bytes], command: str) -> Iterator[_Source]:
    count = integer(arguments[0])
    if count < 1:
        raise CommandError(f"ERR at least 1 input key is needed for '{command}' command")
    if count >= len(arguments):
        raise CommandError(SYNTAX)
    for cell in map(keys.cell, arguments[1 : 1 + count]):
        is_set = cell.type_name() == RowSet.type_name
        members = cell.collection(RowSet) if is_set else cell.collection(RowSortedSet)
        yield _Source(cell.key, members)


def _combination_in(
    keys: KeyRows, arguments: Sequence[bytes], command: str, *allowed: bytes
) -> _Combination:
    """Read the arguments from `numkeys` on, given the options that the command allows."""
    sources = list(_sources(keys, arguments, command))
    combination = _Combination(sources)
    words = iter(arguments[1 + len(sources) :])
    for option in map(bytes.upper, words):
        value_count = {b"WEIGHTS": len(sources), b"WITHSCORES": 0}.get(option, 1)
        values = list(islice(words, value_count))
        if option not in allowed or len(values) < value_count:
            raise CommandError(SYNTAX)
        if option == b"WEIGHTS":
            for source, value in zip(sources, values, strict=True):
                source.weight = score_in(value, "ERR weight value is not a float")
        elif option == b"WITHSCORES":
            combination.has_scores = True
        elif option == b"LIMIT":
            combination.limit = integer_from(0, values[0], _NEGATIVE_LIMIT)
        # The only option left is AGGREGATE.
        elif values[0].upper() in _JOINS:
            combination.join = _JOINS[values[0].upper()]
        else:
            refuse_newer(values[0], (b"COUNT",))
            raise CommandError(SYNTAX)
    return combination


@ON_ROWS.executes("zunion")
def _zunion(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    combination = _combination_in(keys, arguments, "zunion", *_WEIGHED, b"WITHSCORES")
    return combination.answer(_union)


@ON_ROWS.executes("zinter")
def _zinter(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    combination = _combination_in(keys, arguments, "zinter", *_WEIGHED, b"WITHSCORES")
    return combination.answer(_intersection)


@ON_ROWS.executes("zdiff")
def _zdiff(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    combination = _combination_in(keys, arguments, "zdiff", b"WITHSCORES")
    return combination.answer(_difference)


@ON_ROWS.executes("zunionstore")
def _zunionstore(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    combination = _combination_in(keys, arguments[1:], "zunionstore", *_WEIGHED)
    return combination.store(_union, keys, arguments[0])


@ON_ROWS.executes("zinterstore")
def _zinterstore(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    combination = _combination_in(keys, arguments[1:], "zinterstore", *_WEIGHED)
    return combination.store(_intersection, keys, arguments[0])


@ON_ROWS.executes("zdiffstore")
def _zdiffstore(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    combination = _combination_in(keys, arguments[1:], "zdiffstore")
    return combination.store(_difference, keys, arguments[0])


@ON_ROWS.executes("zintercard")
def _zintercard(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    combination = _combination_in(keys, arguments, "zintercard", b"LIMIT")
    return _count_common(combination.sources, combination.limit)


@ON_ROWS.executes("zrangestore")
def _zrangestore(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """ZRANGESTORE destination source min max [option ...]."""
    destination, source, *wanted = arguments
    found = range_to_store(keys.cell(source), wanted)
    return _store(keys, destination, RowSortedSet, [(name, score) for score, name in found])


def _elements(keys: KeyRows, elements: Sequence[bytes]) -> Iterator[bytes]:
    for element in elements:
        keys.rows.spend(1 + len(element) // HASHED_BYTES)
        yield element


def _texts(keys: KeyRows, names: Sequence[bytes]) -> Iterator[bytes | None]:
    keys.rows.foresee(SKETCH_STEPS * len(names), 0)
    for name in names:
        keys.rows.spend(SKETCH_STEPS)
        yield keys.cell(name).string()


@ON_ROWS.executes("pfadd")
def _pfadd(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    keys.rows.spend(SKETCH_STEPS)
    return pfadd(keys.cell(arguments[0]), _elements(keys, arguments[1:]))


@ON_ROWS.executes("pfcount")
def _pfcount(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return count_of(_texts(keys, arguments))


@ON_ROWS.executes("pfmerge")
def _pfmerge(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    string = merged(_texts(keys, arguments))
    keys.cell(arguments[0]).put(string)
    return OK


@ON_ROWS.executes("bitop")
def _bitop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    operation, destination, *sources = arguments
    strings = (keys.cell(source).string() or b"" for source in sources)
    result = combined(operation, strings, len(sources))
    if result:
        keys.cell(destination).replace(result)
    else:
        keys.cell(destination).end()
    return len(result)
