"""Filters and merges the records of trace files into the stream of entries that all views read.

An entry is a plain tuple, so that a million can be processed in a few seconds. Each file is
filtered before merging, which keeps the merge small.
"""

import heapq
import math
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Final, TypeAlias

import attrs

from actors._errors import TraceFormatError
from actors._fields import ACTOR, AT, CHAIN_ID, HOP_KINDS, KEY_KIND, KIND, MESSAGE_ID, TYPE
from actors._trace import Record
from actors._trace_files.reader import TraceReader

Entry: TypeAlias = tuple[float, str, Record]
"""A record with its wall-clock time in seconds and its node's name."""
WALL_S: Final = 0
RECORD: Final = 2
"""Indexes into an entry."""


@attrs.frozen(kw_only=True)
class Filter:
    """Selects the records to show. A field that is None matches everything."""

    chain: int | None = None
    actor: str | None = None
    """Matches this actor and its descendants. A relative path matches at any depth."""
    type: str | None = None
    node: str | None = None
    carriers: bool = False
    """Whether to include the batches that carried the call's requests; see `with_carriers`."""
    hops: bool = False
    """Whether to include the records that say which work a message carries."""
    keys: bool = False
    """Whether to include the records that say what happened to keys."""
    since_s: float = -math.inf
    until_s: float = math.inf

    def in_period(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Return the entries that were recorded between `since_s` and `until_s`."""
        if math.isinf(self.since_s) and math.isinf(self.until_s):
            return iter(entries)
        return (each for each in entries if self.since_s <= each[WALL_S] <= self.until_s)

    def of_file(self, node: str, records: Iterable[Record]) -> Iterable[Record]:
        """Return the matching records from one node's file."""
        if self.node is not None and node != self.node:
            deque(records, maxlen=0)  # read the file anyway, so that damage is reported
            return ()
        hidden = set() if self.hops else set(HOP_KINDS)
        if not self.keys:
            hidden.add(KEY_KIND)
        records = (record for record in records if record[KIND] not in hidden)
        if self.actor is not None or self.type is not None:
            records = self._of_actor_and_type(records)
        if self.chain is None:
            return records
        if self.carriers:
            return with_carriers(records, self.chain)
        chain = self.chain
        return (record for record in records if record[CHAIN_ID] == chain)

    def _of_actor_and_type(self, records: Iterable[Record]) -> Iterator[Record]:
        path = None if self.actor is None else self.actor.rstrip("/")
        below = f"{path}/"
        is_name = not below.startswith("/")
        for record in records:
            if self.type is not None and record[TYPE] != self.type:
                continue
            actor = f"{record[ACTOR]}/"
            if path is None or actor.startswith(below) or (is_name and f"/{below}" in actor):
                yield record


def with_carriers(records: Iterable[Record], chain: int) -> Iterator[Record]:
    """Yield the records with a trace id, and those of the batch messages that carried it.

    A request inside a batch has only notes, but the batch's queueing and handling times affect it
    too. Each note belongs to the message that its actor dequeued last.
    """
    # Each actor's current message, unless that message itself has the trace id `chain`.
    in_hand: dict[str, Record] = {}
    shown: dict[str, int] = {}  # the ids of the current messages that were yielded
    for record in records:
        kind = record[KIND]
        actor = record[ACTOR]
        if record[CHAIN_ID] == chain:
            if kind == "deliver":
                in_hand.pop(actor, None)
            elif kind == "note" and actor in in_hand:
                carrier = in_hand.pop(actor)
                shown[actor] = carrier[MESSAGE_ID]
                yield carrier
            yield record
        elif kind == "deliver":
            in_hand[actor] = record
        elif kind in {"handle", "fail"}:
            in_hand.pop(actor, None)
            if shown.pop(actor, None) == record[MESSAGE_ID]:
                yield record


def entries_of(reader: TraceReader, wanted: Filter, errors: list[str]) -> Iterator[Entry]:
    """Yield one file's matching entries. At a damaged part, stop and add to `errors`."""
    anchor_s = reader.header.anchor_s
    node = reader.header.node
    try:
        for record in wanted.of_file(node, reader.raw()):
            yield anchor_s + record[AT], node, record
    except (TraceFormatError, OSError) as error:
        errors.append(str(error))


def merged(streams: list[Iterator[Entry]]) -> Iterator[Entry]:
    """Merge the streams by time, assuming that each is sorted."""
    return streams[0] if len(streams) == 1 else heapq.merge(*streams)
