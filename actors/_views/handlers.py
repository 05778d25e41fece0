"""Shows one call's path through readers and actors, or lists the traceable background work."""

import heapq
import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs

from actors._calls.handlers import HandlerStep
from actors._fields import KIND, MESSAGE_ID, OUTCOME, TYPE
from actors._trace_files.entries import RECORD, Entry
from actors._views.lines import aligned, printable, time_text

HEADINGS: Final = ("ms", "node", "actor", "message", "wait", "take", "about")
WORK_HEADINGS: Final = ("since", "node", "work", "peer", "chain")
WORK_MAX: Final = 50


def table(steps: Sequence[HandlerStep]) -> Iterator[str]:
    """Return the steps as lines; all times are milliseconds."""
    rows = [
        (
            _ms(step.at_s - steps[0].at_s),
            printable(step.node),
            printable(step.actor.removeprefix(f"/{step.node}/")),
            printable(step.message),
            _ms(step.waited_s),
            _ms(step.took_s),
            printable(", ".join(filter(None, [*step.about, step.ending]))),
        )
        for step in steps
    ]
    return aligned([HEADINGS, *rows], frozenset({1, 2, 3, 6}))


def _ms(seconds: float | None) -> str:
    return "" if seconds is None else f"{seconds * 1000:z.2f}"


def as_json_lines(steps: Sequence[HandlerStep]) -> Iterator[str]:
    """Return one object for each step."""
    return (json.dumps(attrs.asdict(step)) for step in steps)


def work_lines(entries: Iterable[Entry], *, as_json: bool) -> Iterator[str]:
    """List the latest named background work, each with the id to pass to `--chain`."""
    named = (each for each in entries if each[RECORD][KIND] == "lead" and each[RECORD][TYPE])
    rows = [
        (time_text(wall_s), node, record[TYPE], record[OUTCOME], f"{record[MESSAGE_ID]:x}")
        for wall_s, node, record in reversed(heapq.nlargest(WORK_MAX, named))
    ]
    if as_json:
        return (json.dumps(dict(zip(WORK_HEADINGS, row, strict=True))) for row in rows)
    if not rows:
        return iter(["no replay or repair is recorded; to follow a call, add --chain ID"])
    return map(printable, aligned([WORK_HEADINGS, *rows], frozenset(range(len(WORK_HEADINGS)))))
