"""Builds the story: a timeline of problems, crashes, stalls, decisions and injected faults.

Identical decisions in quick succession share a line, even across nodes. Only the last lines are
kept, so files can have any size.
"""

import datetime as dt
import json
import math
import re
import sys
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final

import attrs

from actors._fields import STORY_GAP_S, is_in_story
from actors._retention.story import KeptStory
from actors._trace import Kind, Record, TraceLog, TraceRecord
from actors._trace_files.boots import TracedBoot
from actors._trace_files.entries import Entry, Filter
from actors._views.lines import WALL_FROM, aligned, printable, time_text

LINES: Final = 50
EPISODES_MAX: Final = 100_000
NAMES_MAX: Final = 5
NODES_GAP_S: Final = 0.5  # nodes that start or end further apart get separate lines
HEADINGS: Final = ("since", "for s", "nodes", "actor", "decision")

_STALLED: Final = "stands still"
_STOPS: Final = "stops"
_KIND_ENDS: Final = re.compile(r"[^a-z ]|(?<=clients reach)|(?<=clients cannot reach)")


@attrs.define(kw_only=True)
class Episode:
    """One line of a story. `nodes` is in the order in which the nodes first made the decision.

    `kind` is a code for programs: by default the words of `what` before any name, figure or comma.
    `times` counts the occurrences of a flapping problem, and the last began at `last_since_s`.
    """

    since_s: float
    until_s: float
    nodes: list[str]
    actor: str
    what: str
    peers: list[str] = attrs.field(factory=list)
    amount: int = 0
    kind: str = attrs.field()
    detail: str = ""
    times: int = 1
    last_since_s: float | None = None

    @kind.default
    def _kind_of_phrase(self) -> str:
        return "_".join(_KIND_ENDS.split(self.what, maxsplit=1)[0].split())

    @property
    def verdicts(self) -> list[tuple[str, str, str]]:
        """The (actor, node, peer) of each verdict, which is a decision without an amount."""
        if self.amount:
            return []
        return [(self.actor, node, peer) for node in self.nodes for peer in self.peers or [""]]

    def add(self, other: "Episode") -> None:
        """Merge another episode into this one."""
        self.since_s = min(self.since_s, other.since_s)
        self.until_s = max(self.until_s, other.until_s)
        self.nodes += [each for each in other.nodes if each not in self.nodes]
        self.peers += [each for each in other.peers if each not in self.peers]
        self.amount += other.amount
        if self.last_since_s is not None and other.last_since_s is not None:
            self.last_since_s = max(self.last_since_s, other.last_since_s)


@attrs.frozen
class Story:
    """The last lines of a story, oldest first. `is_cut` says whether earlier lines were omitted."""

    episodes: list[Episode]
    is_cut: bool


class _Lines:
    """Merges nearby episodes that have the same key, and keeps the last `EPISODES_MAX` lines.

    A line accepts episodes that begin at most `STORY_GAP_S` after the time that `open_at` returns.
    """

    def __init__(
        self, key: Callable[[Episode], Hashable], open_at: Callable[[Episode], float]
    ) -> None:
        self.kept: Final = deque[Episode]()
        self.forgotten = 0
        self._key: Final = key
        self._open_at: Final = open_at
        self._by_key: Final[dict[Hashable, int]] = {}
        """The number of the latest line with each key, counting dropped lines too."""
        self._by_verdict: Final[dict[tuple[str, str, str], int]] = {}
        """For each (actor, node, peer), the number of the line that has its latest verdict."""

    def add(self, episode: Episode) -> None:
        """Add an episode to the latest line with its key, or as a new line."""
        number = self._by_key.get(self._key(episode))
        if number is not None and self._may_join(number, episode):
            self.kept[number - self.forgotten].add(episode)
        else:
            number = self.forgotten + len(self.kept)
            self._by_key[self._key(episode)] = number
            self.kept.append(episode)
        self._by_verdict.update(dict.fromkeys(episode.verdicts, number))
        if len(self.kept) > EPISODES_MAX:
            key = self._key(self.kept.popleft())
            if self._by_key[key] == self.forgotten:
                del self._by_key[key]
            self.forgotten += 1

    def _may_join(self, number: int, episode: Episode) -> bool:
        """Whether an episode is close to a line, and merging it would not reorder verdicts."""
        line = self.kept[number - self.forgotten]
        if episode.what == _STALLED:  # merge only overlapping notes, which describe one stall
            return episode.since_s <= line.until_s
        is_node_event = not (episode.actor or episode.amount or episode.detail)
        if episode.since_s > self._open_at(line) + (NODES_GAP_S if is_node_event else STORY_GAP_S):
            return False
        return all(self._by_verdict.get(each, -1) < number for each in episode.verdicts)


def gather(
    entries: Iterable[Entry], count: int, since_s: float = -math.inf, until_s: float = math.inf
) -> Story:
    """Return the last `count` lines between two times. Each node's entries must be in order.

    Each node's repeats are merged first, as in its memory. Episodes are then merged across nodes,
    and finally across peers, but only if they have the same nodes and began at about the same time.
    A line is therefore true for every pair of its nodes and peers.
    """
    kept = defaultdict[str, KeptStory](lambda: KeptStory(EPISODES_MAX, unmerged_max=0))
    for node, raw in _with_failed_stops(entries):
        episode = _episode_of(node, TraceRecord(*raw))
        if episode.until_s >= since_s and episode.since_s <= until_s:
            kept[node].add(raw)
    episodes = [_episode_of(node, TraceRecord(*raw)) for node in sorted(kept) for raw in kept[node]]
    by_peers = _Lines(_key_of_peers, lambda line: line.until_s)
    for episode in sorted(episodes, key=lambda each: each.since_s):
        by_peers.add(episode)
    by_nodes = _Lines(_key_of_nodes, lambda line: line.since_s)
    for episode in sorted(by_peers.kept, key=lambda each: each.since_s):
        by_nodes.add(episode)
    lines = list(by_nodes.kept)
    is_cut = by_peers.forgotten > 0 or any(x.dropped_until is not None for x in kept.values())
    return Story(lines[-count:], is_cut=is_cut or len(lines) > count)


def _with_failed_stops(entries: Iterable[Entry]) -> Iterator[tuple[str, Record]]:
    """Yield each story record with its node and wall-clock time, and reword unclean stops.

    The other actors stop normally when a crash ends a node. Only the missing restart shows that.
    """
    crashed = defaultdict[str, set[str]](set)
    for wall_s, node, raw in entries:
        if not is_in_story(raw):
            continue
        record = attrs.evolve(TraceRecord(*raw), at=wall_s)
        if record.kind == Kind.FAIL and "/" not in record.actor.removeprefix(f"/{node}/"):
            crashed[node].add(record.actor)
        elif record.kind == Kind.RESTART:
            crashed[node].discard(record.actor)
        elif record.kind == Kind.DECISION and record.actor == f"/{node}":
            if record.type == _STOPS and crashed[node]:
                record = attrs.evolve(record, type="exits after a crash")
            crashed[node].clear()
        yield node, attrs.astuple(record)


def ends_of(boots: Sequence[TracedBoot], wanted: Filter) -> Iterator[Entry]:
    """Yield a decision for the end of each boot, since a killed node cannot record one."""
    latest = {boot.node: boot for boot in boots}
    for boot in boots:
        if boot.has_stopped:
            what = _STOPS
        elif boot is latest[boot.node]:
            what = "trace ends without a shutdown: died, or still running"
        else:
            what = "disappears without a shutdown"
        record = sys.maxsize, 0.0, "decision", f"/{boot.node}", 0, 0, 0, 0, what, 0, 0.0, 0.0, "", 0
        if boot.boot_id and any(wanted.of_file(boot.node, [record])):
            yield boot.last_s, boot.node, record


def kept_records(trace: TraceLog) -> list[TraceRecord]:
    """Return the story records that a node has in memory."""
    trace.kept.sift()
    return [TraceRecord(*each) for each in trace.kept.story]


def _key_of_peers(episode: Episode) -> Hashable:
    # Keep nodes apart if their stalls differ in length, or if one succeeds the other as a leader.
    if episode.what == _STALLED or episode.kind in {"leads_database", "stops_leading_database"}:
        return _key_of_nodes(episode)
    return episode.actor, episode.what, episode.detail, episode.times, tuple(episode.peers)


def _key_of_nodes(episode: Episode) -> Hashable:
    return episode.actor, episode.what, episode.detail, episode.times, frozenset(episode.nodes)


def _episode_of(node: str, record: TraceRecord) -> Episode:
    is_instant = record.kind in {Kind.FAIL, Kind.RESTART}
    at_s = record.at if is_instant else record.at - record.waited
    if record.kind == Kind.FAULT:
        return _of_fault(record, at_s)
    actor = record.actor.removeprefix(f"/{node}").removeprefix("/")
    since_s = at_s if is_instant else at_s - record.took
    episode = partial(Episode, since_s=since_s, until_s=at_s, nodes=[node], actor=actor)
    if record.queue_len and record.kind in {Kind.DECISION, Kind.PROBLEM}:
        last_s = since_s + record.incarnation / 1000
        episode = partial(episode, times=1 + record.queue_len, last_since_s=last_s)
    match record.kind:
        case Kind.DECISION:
            peers = _names_in(record.outcome)
            return episode(what=record.type, peers=peers, amount=record.bytes)
        case Kind.PROBLEM:
            what, _, rest = record.outcome.partition("; ")
            names, _, detail = rest.partition("; ")
            peers = _names_in(names)
            return episode(kind=record.type, what=what, peers=peers, detail=detail)
        case Kind.FAIL:
            return episode(kind="actor_crashed", what="crashes", amount=1, detail=record.outcome)
        case Kind.RESTART:
            return episode(what="restarts this actor", amount=1)
        case _:
            return episode(what=_STALLED)


def _names_in(text: str) -> list[str]:
    return text.split(",") if text else []


def _of_fault(record: TraceRecord, at_s: float) -> Episode:
    """Convert a fault to an episode of the affected node, or of the message's sender."""
    episode = partial(Episode, kind="fault", since_s=at_s)
    verb, _, fault = record.outcome.partition(": ")
    sender, _, receiver = record.actor.partition(">")
    if receiver:
        what = f"has background messages {verb} (fault: {fault})"
        return episode(until_s=at_s, nodes=[sender], actor="", what=what, amount=1)
    node, _, actor = record.actor.removeprefix("/").partition("/")
    what = f"is {verb} (fault: {fault})"
    return episode(until_s=at_s + record.took, nodes=[node], actor=actor, what=what)


def table(story: Story) -> Iterator[str]:
    """Yield the story as a text table, with a notice if it is empty or truncated."""
    if not story.episodes:
        yield "no decisions: nothing happened, or the files are from a release before 0.4.0"
        return
    if story.is_cut:
        yield "... earlier lines are omitted: see --story N and --until TIME"
    yield from episode_lines(story.episodes)


def episode_lines(episodes: Sequence[Episode]) -> Iterator[str]:
    """Yield episodes as a table, with a date line before each day's rows."""
    heading, *lines = aligned([HEADINGS, *map(_row, episodes)], frozenset({0, 2, 3, 4}))
    yield heading
    last_day = ""
    for episode, line in zip(episodes, lines, strict=True):
        day = _day_text(episode.since_s)
        if day != last_day:
            yield day
        last_day = day
        yield line


def _row(episode: Episode) -> tuple[str, ...]:
    sentence = f"{episode.what} {_names_text(episode.peers)}".rstrip()
    sentence += f": {episode.amount:,}" if episode.amount else ""
    if episode.last_since_s is not None:
        last = time_text(episode.last_since_s)[:-3]
        sentence += f", {episode.times:,} separate times in this span, the last at {last}"
    length_s = round(episode.until_s - episode.since_s, 1)
    return (
        time_text(episode.since_s)[:-3],
        f"{length_s:.1f}" if length_s else "",
        printable(_names_text(episode.nodes)),
        printable(episode.actor or "-"),
        printable(f"{sentence} ({episode.detail})" if episode.detail else sentence),
    )


def _names_text(names: Sequence[str]) -> str:
    text = ",".join(names[:NAMES_MAX])
    return text if len(names) <= NAMES_MAX else f"{text} and {len(names) - NAMES_MAX} more"


def _day_text(wall_s: float) -> str:
    return "" if wall_s < WALL_FROM else f"{dt.datetime.fromtimestamp(wall_s, dt.UTC):%Y-%m-%d} UTC"


def as_json_lines(story: Story) -> Iterator[str]:
    """Return one object for each line, with all its nodes and peers."""
    return (json.dumps(attrs.asdict(each)) for each in story.episodes)
