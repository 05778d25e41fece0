"""Commands about all keys of the database, MEMORY USAGE and OBJECT."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from cluster.core.globs import fixed_prefix
from cluster.redis.core.commands.answers import OK, Answer
from cluster.redis.core.commands.cell import integer
from cluster.redis.core.commands.patterns import glob
from cluster.redis.core.commands.scans import cursor_in, scan_options
from cluster.redis.core.commands.syntax import check_flush, help_of, measured_key, misuse_of
from cluster.redis.core.object_command import inspect
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.backlogs import queued
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows, RowCell, key_in
from cluster.redis.core.ordered.commands.members import SPARE_CANDIDATES
from cluster.redis.core.ordered.rows import KeptFlush

EXPIRED_AT_ONCE: Final = 1000
"""DBSIZE first deletes up to this many expired keys. It counts further ones, as Redis does."""
SAMPLES: Final = 5
"""Members that MEMORY USAGE looks at, unless it is told."""


def _seen(keys: KeyRows, found: Iterable[bytes], pattern: bytes = b"*") -> Iterator[bytes]:
    """Those rows of keys that the client may see, and that match."""
    prefixes = keys.prefixes or b""
    matches = glob(pattern)
    whole = (layout.with_whole_key(keys.rows, row) for row in found)
    return (row for row in whole if (key := key_in(row)).startswith(prefixes) and matches(key))


def _living(keys: KeyRows, found: Iterable[bytes]) -> list[RowCell]:
    """The keys that have these rows; those that have expired are deleted."""
    return [cell for cell in map(keys.cell_in, list(found)) if not cell.is_absent]


def _all(keys: KeyRows, pattern: bytes = b"*") -> list[RowCell]:
    return _living(keys, _seen(keys, keys.candidates(fixed_prefix(pattern)), pattern))


@ON_ROWS.executes("keys")
def _keys(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return [cell.key for cell in _all(keys, arguments[0])]


@ON_ROWS.executes("scan")
def _scan(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]."""
    cursor = cursor_in(arguments[0])
    options = scan_options(arguments[1:], b"TYPE")
    cursor, found = layout.page_of(keys.rows, layout.KEY, cursor, options.count)
    cells = _living(keys, _seen(keys, found, options.pattern))
    kind = options.type_name
    names = [cell.key for cell in cells if kind in (None, cell.type_name().encode())]
    return [b"%d" % cursor, names]


@ON_ROWS.executes("randomkey")
def _randomkey(keys: KeyRows, _: Sequence[bytes]) -> Answer:
    """RANDOMKEY. It looks again if all keys that it has found were expired."""
    while True:
        found = layout.around(keys.rows, layout.KEY, keys.rng.randbytes(layout.DIGEST_BYTES))
        some = list(islice(_seen(keys, map(keys.without_string, found)), 1 + SPARE_CANDIDATES))
        if not some:
            return None
        if cells := _living(keys, some):
            return keys.rng.choice(cells).key


@ON_ROWS.executes("dbsize")
def _dbsize(keys: KeyRows, _: Sequence[bytes]) -> Answer:
    if keys.prefixes:
        return len(_all(keys))
    keys.expire(keys.due(EXPIRED_AT_ONCE))
    keys.reclaim_fields(EXPIRED_AT_ONCE)
    return layout.counter(keys.rows, layout.KEY_COUNT)


@ON_ROWS.executes("flushdb")
def _flushdb(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    check_flush(arguments)
    lengths = queued(keys)
    if keys.prefixes:
        count = len(cells := _all(keys))
        for cell in cells:
            cell.end()
    else:
        count = layout.counter(keys.rows, layout.KEY_COUNT)
        keys.rows.clear()
        keys.changed.update(dict.fromkeys(keys.changed))
    keys.rows.flushes.append(KeptFlush(keys.rows.mark(), count, lengths))
    return OK


@ON_ROWS.executes("memory")
def _memory(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    if (text := help_of("memory", arguments)) is not None:
        return text
    cell = keys.cell(measured_key(arguments))
    samples = integer(arguments[-1]) if arguments[2:] else SAMPLES
    return None if cell.is_absent else cell.size_bytes(samples)


@ON_ROWS.executes("object")
def _object(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """OBJECT subcommand key."""
    if (answer := help_of("object", arguments) or misuse_of("object", arguments)) is not None:
        return answer
    return inspect(keys.cell(arguments[1]), arguments[0])
