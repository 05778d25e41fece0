"""Finds when each boot of a node began and ended, from all the files that it wrote."""

from collections.abc import Iterable
from contextlib import suppress

import attrs

from actors._errors import TraceFormatError
from actors._fields import ACTOR, AT, KIND
from actors._trace_files.reader import TraceReader


@attrs.define
class TracedBoot:
    """The wall-clock times of a boot's first and last records.

    `boot_id` is 0 for a simulated client.
    """

    node: str
    boot_id: int
    first_s: float
    last_s: float
    has_stopped: bool = False
    """Whether a top-level actor stopped, and no actor ran afterwards."""


def boots_in(paths: Iterable[str]) -> list[TracedBoot]:
    """Return the boots in the order in which they ended. The views report unreadable files."""
    boots: dict[tuple[str, int], TracedBoot] = {}
    for path in paths:
        with suppress(OSError, TraceFormatError), TraceReader(path) as reader:
            _read(reader, boots)
    return sorted(boots.values(), key=lambda boot: boot.last_s)


def _read(reader: TraceReader, boots: dict[tuple[str, int], TracedBoot]) -> None:
    header = reader.header
    key = header.node, header.boot_id
    for record in reader.raw():
        wall_s = header.anchor_s + record[AT]
        boot = boots.get(key) or boots.setdefault(key, TracedBoot(*key, wall_s, wall_s))
        boot.first_s = min(boot.first_s, wall_s)
        if wall_s >= boot.last_s:
            boot.last_s = wall_s
            if record[KIND] in {"start", "deliver", "stop"}:
                is_top_level = "/" not in record[ACTOR].removeprefix(f"/{header.node}/")
                boot.has_stopped = record[KIND] == "stop" and is_top_level
