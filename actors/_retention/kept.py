"""Decides which records of calls a node keeps.

A client reports a slow call a second later, when a busy node's ring buffer has already overwritten
its records. Each node therefore keeps whatever it saw as slow or failed: calls, requests, waits and
holds (see `is_hold`). `Watched` notes list the node's longest delays in each interval, and so bound
how slow an unrecorded request can have been. Fast calls never displace the kept records.
"""

import itertools
import operator
from collections import Counter, deque
from collections.abc import Callable, Iterable
from typing import Any, Final

import msgpack

from actors._episodes import episode_of
from actors._fields import (
    ACTOR,
    AT,
    CAUSE_ID,
    CHAIN_ID,
    KIND,
    MESSAGE_ID,
    OUTCOME,
    TOOK,
    TYPE,
    WIDTH,
    Record,
    is_end,
    is_hold,
    is_in_story,
    subject_of,
)
from actors._retention.block import RecordBlock
from actors._retention.followed import CALL_RECORDS_MAX, FollowedRequests
from actors._retention.longest import ENTRY_BYTES, LongestEvents
from actors._retention.story import KeptStory
from actors._retention.watched import WatchedTimes
from actors._vocabulary import Vocabulary

SLOW_S: Final = 0.01
BLOCK_FIELDS: Final = 512 * WIDTH
PERIODS: Final = ((60.0, 11, 64 << 10), (3600.0, 24, 32 << 10))
"""For each tier: a period's length in seconds, the number of periods, and the bytes per group."""
GROUPS: Final = ("call", "request", "wait", "hold")
FAILED_BYTES: Final = 256 << 10
LONG_STALL_S: Final = 0.1
# A long stall is kept with the calls that appear within this many records before or after it.
STALL_CONTEXT: Final = 4


class KeptCalls:
    """Holds one node's retained records.

    Attributes:
        fresh: The flattened records that `sift` has not yet processed. Writers extend this list,
            and call `on_due` once it has `due_at` items.
        on_notable: Called with the records of each slow or failed operation. Records may repeat.
        story: The latest decisions, up to the last `sift`.
    """

    def __init__(self, node: str, vocabulary: Vocabulary) -> None:
        self.fresh: Final[list[Any]] = []
        self.due_at = BLOCK_FIELDS
        self.on_notable: Callable[[list[Record]], None] | None = None
        self.story: Final = KeptStory(vocabulary)
        self._vocabulary: Final = vocabulary
        self._node: Final = node
        self._wake: Callable[[], None] | None = None
        self._followed: Final = FollowedRequests()
        self._longest: Final = {
            group: [LongestEvents(*period) for period in PERIODS] for group in GROUPS
        }
        self._failed: Final = deque[bytes]()
        self._failed_bytes = 0
        self._watched: Final = WatchedTimes()
        self._delays_s: dict[str, float] = {}
        self._recorded_at = 0.0
        self._silence_s = 0.0
        self._pins: Final = Counter[int]()
        self._new_pins: Final = set[int]()
        self._pinned: Final[dict[int, list[bytes]]] = {}

    def add_to_story(self, record: Record) -> None:
        """Keep a record that `is_in_story`."""
        self.story.add(episode_of(self._node, record, self._vocabulary))

    def pin(self, chain: int) -> None:
        """Keep the records of a call that is just ending, until `unpin`."""
        self._pins[chain] += 1
        self._new_pins.add(chain)

    def unpin(self, chain: int) -> None:
        """Undo one `pin`."""
        assert self._pins[chain], "only a pinned chain is unpinned"
        self._pins[chain] -= 1
        if not self._pins[chain]:
            del self._pins[chain]
            self._new_pins.discard(chain)
            self._pinned.pop(chain, None)

    def wake_at_next_call(self, wake: Callable[[], None]) -> None:
        """Call `wake` once, at the next record that has a trace id."""
        self._wake = wake
        self.due_at = 0

    def on_due(self) -> None:
        """Run the callback of `wake_at_next_call` if it is due, and sift a full block."""
        if self._wake is not None and self.fresh and self.fresh[CHAIN_ID - WIDTH]:
            self._wake()
            self._wake = None
            self.due_at = BLOCK_FIELDS
        if len(self.fresh) >= BLOCK_FIELDS:
            self.sift()

    def take_delays(self) -> str:
        """Return and reset the longest delays, formatted as the outcome of a `Watched` note."""
        self.sift()
        delays_s = self._delays_s
        self._delays_s = {}
        return " ".join(f"{name}={took_s * 1000:.0f}" for name, took_s in delays_s.items())

    def take_silence_s(self, now: float) -> float:
        """Return and reset the longest gap between records."""
        self.sift()
        silence_s = max(self._silence_s, now - self._recorded_at)
        self._silence_s = 0.0
        return silence_s

    def sift(self) -> None:
        """Empty `fresh`, keeping the story and the records of notable, pinned and open calls."""
        if self.fresh:
            block = RecordBlock(self.fresh.copy())
            times = [self._recorded_at, *self.fresh[AT::WIDTH]]
            self._silence_s = max(self._silence_s, *map(operator.sub, times[1:], times))
            self._recorded_at = now = times[-1]
            self.fresh.clear()
            unusual = {row: block[row] for row in block.unusual_rows(SLOW_S)}
            for record in filter(is_in_story, unusual.values()):
                self.add_to_story(record)
            notable = self._notable_in(block, unusual)
            wanted = self._new_pins.union(*(chains for _, _, chains in notable)) - {0}
            self._followed.add(block, wanted, now)
            for record, took_s, chains in notable:
                self._keep(record, took_s, chains)
            self._followed.sweep(wanted, now)
        for chain in self._new_pins:
            versions = self._pinned.setdefault(chain, [])
            versions.append(_packed(self._followed.records_of([chain])))
            del versions[: -self._pins[chain]]
        self._new_pins.clear()

    def _notable_in(
        self, block: RecordBlock, rows: dict[int, Record]
    ) -> list[tuple[Record, float, list[int]]]:
        """Return the records to keep, each with its duration and related trace ids."""
        calls = {each[CHAIN_ID] for each in rows.values() if each[KIND] == "call"}
        blocked_s: dict[int, float] = {}
        found = []
        for row, record in rows.items():
            chain = record[CHAIN_ID]
            took_s = record[TOOK]
            if record[TYPE] in self._vocabulary.idle_waits:
                blocked_s[chain] = blocked_s.get(chain, 0.0) + took_s
            elif is_end(record):
                took_s -= blocked_s.get(chain, 0.0)
                is_from_client = not record[ACTOR].startswith("/")
                if took_s >= SLOW_S or record[OUTCOME] != "ok" or is_from_client:
                    found.append((record, took_s, [chain]))
            elif is_hold(record) and not chain:
                is_long = record[TYPE] == "Stall" and took_s >= LONG_STALL_S
                beside = slice(max(0, row - STALL_CONTEXT), row + STALL_CONTEXT + 1)
                found.append((record, took_s, block.chains_in(beside) if is_long else []))
            elif record[KIND] in {"wait", "fault"} and (record[CAUSE_ID] or chain not in calls):
                found.append((record, took_s, [subject_of(record)]))
        return found

    def _keep(self, record: Record, took_s: float, chains: list[int]) -> None:
        """Keep a record and its related records, if it is a failure or among the slowest."""
        group = _group_of(record)
        if group == "hold" and record[TYPE] == "Watched":
            self._watched.add(record)
            return
        name = _delay_name(record, group, self._vocabulary) if took_s >= SLOW_S else ""
        if name:
            self._delays_s[name] = max(took_s, self._delays_s.get(name, 0.0))
        has_failed = is_end(record) and record[OUTCOME] != "ok"
        rankings = [each for each in self._longest[group] if each.takes(record[AT], took_s)]
        if not (rankings or has_failed or self.on_notable):
            return
        records = sorted({record, *self._followed.records_of(chains)})
        if self.on_notable is not None:
            self.on_notable(records)
        data = _packed(records)
        for each in rankings:
            each.add(record[AT], took_s, data)
        if has_failed:
            self._failed.append(data)
            self._failed_bytes += ENTRY_BYTES + len(data)
            while self._failed_bytes > FAILED_BYTES:
                self._failed_bytes -= ENTRY_BYTES + len(self._failed.popleft())

    def records_for(self, chains: Iterable[int]) -> set[Record]:
        """Return all holds and the retained records linked to these trace ids.

        The result may also contain unrelated records.
        """
        self.sift()
        ids = list(chains)
        found = {*self._watched, *self._followed.records_of(ids)}
        for data in set(itertools.chain(*self._longest["hold"])):
            found.update(_unpacked(data))
        unread = set(self._failed).union(
            *self._pinned.values(), *itertools.chain(*self._longest.values())
        )
        for chain in itertools.islice(ids, CALL_RECORDS_MAX):  # `ids` grows as links are found
            pattern = msgpack.packb(chain)
            for data in [data for data in unread if pattern in data]:
                unread.remove(data)
                found.update(_unpacked(data))
            of_chain = (record for record in found if record[CHAIN_ID] == chain)
            ids += {record[MESSAGE_ID] or record[CAUSE_ID] for record in of_chain} - {0, *ids}
        return found


def _group_of(record: Record) -> str:
    if is_end(record):
        return "call" if record[KIND] == "call" else "request"
    return "hold" if is_hold(record) else "wait"


def _delay_name(record: Record, group: str, vocabulary: Vocabulary) -> str:
    """Return the name under which a delay is listed in `Watched` notes.

    A whole call gets an empty name, because its time may have been spent on another node.
    """
    if group == "call":
        return ""
    if record[KIND] == "fault":
        return "fault"
    if record[TYPE] in ("Stall", "Busy", *vocabulary.resource_waits):
        return record[TYPE].lower()
    return "" if group == "hold" else "request"


def _packed(records: list[Record]) -> bytes:
    packed: bytes = msgpack.packb(records, unicode_errors="backslashreplace")
    return packed


def _unpacked(data: bytes) -> tuple[Record, ...]:
    records: tuple[Record, ...] = msgpack.unpackb(data, use_list=False)
    return records
