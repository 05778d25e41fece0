"""Finds the pages that the commands of a transaction lack, so that they are loaded together."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final

from cluster.redis.core.commands.table import Join, RedisCommand
from cluster.redis.core.ordered.commands.database import Database, runs
from cluster.redis.core.ordered.rows import Rows, TooManyRowsError
from cluster.redis.core.ordered.transactions import Words, command_of
from cluster.redis.core.ordered.tree import MissingPagesError, PageId

STEPS_MAX: Final = 2_000
"""More commands or keys than these need so many pages that loading neighbours is quicker."""
PAGES_MAX: Final = 128
"""Most pages at a time; each may be as large as a value."""


def missing_pages(rows: Rows, database: Database, commands: Sequence[Words]) -> list[PageId]:
    """Try the commands, and undo them. Returns the first page that each one, or each key, lacks."""
    steps = [*islice(_steps_of(commands), STEPS_MAX + 1)]
    # The caller knows the page that a single step lacks.
    if len(steps) == 1 or len(steps) > STEPS_MAX:
        steps = []
    found = dict[PageId, None]()
    with suppress(TooManyRowsError):  # which the transaction itself reports
        for command, words in steps:
            mark = rows.mark()
            try:
                database.call(command, words)
            except MissingPagesError as missing:
                rows.undo(mark)
                found[missing.ids[0]] = None  # the further ids are only its neighbours
                if len(found) == PAGES_MAX:
                    break
    rows.undo(0)  # all steps
    return [*found]


def _steps_of(commands: Sequence[Words]) -> Iterator[tuple[RedisCommand, Words]]:
    """Yield the valid commands on rows. One such as MGET or DEL gives a step for each key."""
    for words in commands:
        command = command_of(words)
        if command is None or not runs(command) or not command.takes(len(words)):
            continue
        if command.join in (Join.SUM, Join.LIST, Join.OK):
            for at in range(1, len(words), command.step):
                yield command, [words[0], *words[at : at + command.step]]
        else:
            yield command, words
