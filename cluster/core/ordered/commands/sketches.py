"""The commands of HyperLogLog. They count their work, so that long ones run in slices."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from cluster.core.ordered.commands.keys import KeyRows, KeysFunction
from cluster.core.redis.answers import OK, Answer
from cluster.core.redis.hyperloglog.commands import count_of, merged, pfadd

SKETCH_STEPS: Final = 100
"""The work of reading a sketch."""
HASHED_BYTES: Final = 64
"""An element is one step, and one more for so many of its bytes."""


def _elements(keys: KeyRows, elements: Sequence[bytes]) -> Iterator[bytes]:
    for element in elements:
        keys.rows.spend(1 + len(element) // HASHED_BYTES)
        yield element


def _texts(keys: KeyRows, names: Sequence[bytes]) -> Iterator[bytes | None]:
    for name in names:
        keys.rows.spend(SKETCH_STEPS)
        yield keys.cell(name).text()


def _pfadd(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    keys.rows.spend(SKETCH_STEPS)
    return pfadd(keys.cell(arguments[0]), _elements(keys, arguments[1:]))


def _pfcount(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return count_of(_texts(keys, arguments))


def _pfmerge(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    text = merged(_texts(keys, arguments))
    keys.cell(arguments[0]).put(text)
    return OK


FUNCTIONS: Final[Mapping[str, KeysFunction]] = {
    "pfadd": _pfadd,
    "pfcount": _pfcount,
    "pfmerge": _pfmerge,
}
