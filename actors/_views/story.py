"""Builds the story: a timeline of actors' decisions, injected faults and stalls.

Identical decisions in quick succession share a line, even across nodes. Only the last lines are
kept, so files can have any size.
"""

import datetime as dt
import json
import math
import sys
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Final

import attrs

from actors._fields import STORY_GAP_S, is_in_story
from actors._trace import Kind, TraceLog, TraceRecord
from actors._trace_files.boots import TracedBoot
from actors._trace_files.entries import Entry, Filter
from actors._views.lines import WALL_FROM, aligned, printable, time_text

LINES: Final = 50
EPISODES_MAX: Final = 100_000
NAMES_MAX: Final = 5
NODES_GAP_S: Final = 0.5  # nodes that start or end further apart get separate lines
HEADINGS: Final = ("since", "for s", "nodes", "actor", "decision")

_STALLED: Final = "stands still"


@attrs.define(kw_only=True)
class Episode:
    """One line of a story. `nodes` is in the order in which the nodes first made the decision."""

    since_s: float
    until_s: float
    nodes: list[str]
    actor: str
    what: str
    peers: list[str] = attrs.field(factory=list)
    amount: int = 0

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
        is_node_event = not (episode.actor or episode.amount)
        if episode.since_s > self._open_at(line) + (NODES_GAP_S if is_node_event else STORY_GAP_S):
            return False
        return all(self._by_verdict.get(each, -1) < number for each in episode.verdicts)


def gather(
    entries: Iterable[Entry], count: int, since_s: float = -math.inf, until_s: float = math.inf
) -> Story:
    """Return the last `count` lines between two times. `entries` must be sorted by time.

    Episodes are first merged across nodes. They are then merged across peers, but only if they have
    the same nodes and began at about the same time. A line is therefore true for every pair of its
    nodes and peers.
    """
    by_peers = _Lines(_key_of_peers, lambda line: line.until_s)
    for episode in filter(None, map(_episode_of, entries)):
        if episode.until_s >= since_s and episode.since_s <= until_s:
            by_peers.add(episode)
    by_nodes = _Lines(_key_of_nodes, lambda line: line.since_s)
    for episode in sorted(by_peers.kept, key=lambda each: each.since_s):
        by_nodes.add(episode)
    lines = list(by_nodes.kept)
    return Story(lines[-count:], is_cut=by_peers.forgotten > 0 or len(lines) > count)


def ends_of(boots: Sequence[TracedBoot], wanted: Filter) -> Iterator[Entry]:
    """Yield a decision for the end of each boot, since a killed node cannot record one."""
    latest = {boot.node: boot for boot in boots}
    for boot in boots:
        if boot.has_stopped:
            what = "stops"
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


def gather_kept(entries: Iterable[Entry], count: int) -> Story:
    """Return the last `count` lines from several nodes' `kept_records`, which may be unsorted."""

    def begin_of(entry: Entry) -> tuple[float, str, int]:
        wall_s, node, raw = entry
        record = TraceRecord(*raw)
        covered_s = record.took if record.kind == Kind.DECISION else 0.0
        return wall_s - covered_s, node, record.seq

    return gather(sorted(entries, key=begin_of), count)


def _key_of_peers(episode: Episode) -> Hashable:
    if episode.what == _STALLED:  # keep nodes apart, because their stalls differ in length
        return _key_of_nodes(episode)
    return episode.actor, episode.what, tuple(episode.peers)


def _key_of_nodes(episode: Episode) -> Hashable:
    return episode.actor, episode.what, frozenset(episode.nodes)


def _episode_of(entry: Entry) -> Episode | None:
    wall_s, node, raw = entry
    if not is_in_story(raw):
        return None
    record = TraceRecord(*raw)
    at_s = wall_s if record.kind == Kind.RESTART else wall_s - record.waited
    actor = record.actor.removeprefix(f"/{node}").removeprefix("/")
    episode = Episode(since_s=at_s, until_s=at_s, nodes=[node], actor=actor, what=record.type)
    if record.kind == Kind.DECISION:
        peers = record.outcome.split(",") if record.outcome else []
        return attrs.evolve(episode, since_s=at_s - record.took, peers=peers, amount=record.bytes)
    if record.kind == Kind.RESTART:
        return attrs.evolve(episode, what="restarts this actor", amount=1)
    if record.kind == Kind.FAULT:
        return _of_fault(record, episode)
    return attrs.evolve(episode, since_s=at_s - record.took, what=_STALLED)


def _of_fault(record: TraceRecord, episode: Episode) -> Episode:
    """Convert a fault to an episode of the affected node, or of the message's sender."""
    verb, _, fault = record.outcome.partition(": ")
    sender, _, receiver = record.actor.partition(">")
    if receiver:
        what = f"has background messages {verb} (fault: {fault})"
        return attrs.evolve(episode, nodes=[sender], actor="", what=what, amount=1)
    node, _, actor = record.actor.removeprefix("/").partition("/")
    until_s = episode.since_s + record.took
    what = f"is {verb} (fault: {fault})"
    return attrs.evolve(episode, until_s=until_s, nodes=[node], actor=actor, what=what)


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
    length_s = round(episode.until_s - episode.since_s, 1)
    return (
        time_text(episode.since_s)[:-3],
        f"{length_s:.1f}" if length_s else "",
        printable(_names_text(episode.nodes)),
        printable(episode.actor or "-"),
        printable(f"{sentence}: {episode.amount:,}" if episode.amount else sentence),
    )


def _names_text(names: Sequence[str]) -> str:
    text = ",".join(names[:NAMES_MAX])
    return text if len(names) <= NAMES_MAX else f"{text} and {len(names) - NAMES_MAX} more"


def _day_text(wall_s: float) -> str:
    return "" if wall_s < WALL_FROM else f"{dt.datetime.fromtimestamp(wall_s, dt.UTC):%Y-%m-%d} UTC"


def as_json_lines(story: Story) -> Iterator[str]:
    """Return one object for each line, with all its nodes and peers."""
    return (json.dumps(attrs.asdict(each)) for each in story.episodes)
