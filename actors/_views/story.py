"""Builds the story: a timeline of problems, crashes, stalls, decisions and injected faults.

Identical decisions in quick succession share a line, even across nodes. Only the last lines are
kept, so files can have any size.
"""

import datetime as dt
import json
import math
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final

import attrs

from actors._episodes import STALL, Episode, episode_of, names_text
from actors._fields import STORY_GAP_S, is_in_story
from actors._retention.story import PAUSE_S, KeptStory
from actors._trace import Kind, TraceRecord
from actors._trace_files.boots import TracedBoot
from actors._trace_files.entries import Entry, Filter
from actors._views.lines import WALL_FROM, aligned, printable, time_text
from actors._vocabulary import Term, Vocabulary

LINES: Final = 50
EPISODES_MAX: Final = 100_000
NODES_GAP_S: Final = 0.5  # nodes that start or end further apart get separate lines
HEADINGS: Final = ("since", "for s", "nodes", "actor", "decision")

ENDS: Final = Vocabulary(
    {
        "stops": Term("stops"),
        "exits_after_a_crash": Term("exits after a crash"),
        "disappears": Term("disappears without a shutdown"),
        "trace_ends": Term("trace ends without a shutdown: died, or still running"),
    }
)
"""The terms for the end of a boot."""


@attrs.frozen
class Story:
    """The last lines of a story, oldest first.

    `is_cut` says whether earlier lines were omitted, and `routine` counts omitted lines of repair.
    """

    episodes: list[Episode]
    is_cut: bool
    routine: int = 0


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
            self.kept[number - self.forgotten] = _joined(
                self.kept[number - self.forgotten], episode
            )
        else:
            number = self.forgotten + len(self.kept)
            self._by_key[self._key(episode)] = number
            self.kept.append(episode)
        self._by_verdict.update(dict.fromkeys(_verdicts_of(episode), number))
        if len(self.kept) > EPISODES_MAX:
            key = self._key(self.kept.popleft())
            if self._by_key[key] == self.forgotten:
                del self._by_key[key]
            self.forgotten += 1

    def _may_join(self, number: int, episode: Episode) -> bool:
        """Whether an episode is close to a line, and merging it would not reorder verdicts."""
        line = self.kept[number - self.forgotten]
        if episode.code == STALL:  # merge only overlapping notes, which describe one stall
            return episode.since_s <= line.until_s
        is_node_event = not (episode.actor or episode.amount or episode.detail)
        if episode.since_s > self._open_at(line) + (NODES_GAP_S if is_node_event else STORY_GAP_S):
            return False
        return all(self._by_verdict.get(each, -1) < number for each in _verdicts_of(episode))


def _verdicts_of(episode: Episode) -> list[tuple[str, str, str]]:
    """Return the (actor, node, peer) of each verdict, which is a decision without an amount."""
    if episode.amount:
        return []
    return [(episode.actor, node, peer) for node in episode.nodes for peer in episode.peers or [""]]


def _joined(line: Episode, other: Episode) -> Episode:
    return attrs.evolve(
        line,
        since_s=min(line.since_s, other.since_s),
        until_s=max(line.until_s, other.until_s),
        nodes=list(dict.fromkeys(line.nodes + other.nodes)),
        peers=list(dict.fromkeys(line.peers + other.peers)),
        amount=line.amount + other.amount,
        evidence=line.evidence_with(other),
        shares=_shares(line) + _shares(other),
        last_since_s=line.last_since_s and max(line.last_since_s, other.last_since_s or 0.0),
    )


def _shares(episode: Episode) -> Counter[str]:
    return Counter(episode.shares or {episode.nodes[0]: episode.amount})


def gather(
    episodes: Iterable[Episode],
    vocabulary: Vocabulary,
    count: int,
    since_s: float = -math.inf,
    until_s: float = math.inf,
    *,
    is_brief: bool = False,
) -> Story:
    """Return the last `count` lines between two times. Each node's episodes must be in order.

    Each node's repeats are merged first, as in its memory. Episodes are then merged across nodes,
    and finally across peers, but only if they have the same nodes and began at about the same time.
    A line is therefore true for every pair of its nodes and peers.
    A brief story omits routine repair, and has one line for all repeats of a problem.
    """
    kept = defaultdict[str, KeptStory](lambda: KeptStory(vocabulary, EPISODES_MAX, unmerged_max=0))
    for episode in episodes:
        if episode.until_s >= since_s and episode.since_s <= until_s:
            kept["" if episode.origin == Kind.FAULT else episode.nodes[0]].add(episode)
    by_peers = _Lines(partial(_key_of_peers, vocabulary), lambda line: line.until_s)
    for episode in sorted(
        (x for node in sorted(kept) for x in kept[node]), key=lambda each: each.since_s
    ):
        by_peers.add(episode)
    by_nodes = _Lines(_key_of_nodes, lambda line: line.since_s)
    for episode in sorted(by_peers.kept, key=lambda each: each.since_s):
        by_nodes.add(episode)
    lines = list(by_nodes.kept)
    is_cut = by_peers.forgotten > 0 or any(x.dropped_until is not None for x in kept.values())
    routine = 0
    if is_brief:
        notable = [each for each in lines if each.code not in vocabulary.routine]
        routine, lines = len(lines) - len(notable), _without_repeats(notable)
    shown = sorted(lines[-count:], key=lambda each: each.since_s)
    return Story(shown, is_cut or len(lines) > count, routine)


def _without_repeats(lines: Iterable[Episode]) -> list[Episode]:
    """Merge the lines of each problem, and order all lines by their latest occurrence.

    Verdicts and injected faults stay apart, because their order explains the other lines.
    """
    groups: dict[Hashable, list[Episode]] = {}
    for number, line in enumerate(lines):
        key: Hashable = number
        if line.origin == Kind.PROBLEM or (line.origin == Kind.DECISION and line.amount):
            key = line.actor, line.code, line.subject, frozenset(line.peers)
        elif line.origin not in (Kind.DECISION, Kind.FAULT):  # a stall, crash or restart
            key = _key_of_nodes(line)
        groups[key] = group = groups.pop(key, [])
        group.append(line)
    return [group[0] if len(group) == 1 else _as_one_line(group) for group in groups.values()]


def _as_one_line(repeats: Sequence[Episode]) -> Episode:
    """Merge the lines of one problem. Lines that overlap describe the same occurrences."""
    line = repeats[0]
    for each in repeats[1:]:
        has_returned = each.since_s > line.until_s + PAUSE_S
        times = line.times + each.times if has_returned else max(line.times, each.times)
        last_s = each.last_since_s or (each.since_s if has_returned else None)
        last_s = max(filter(None, (line.last_since_s, last_s)), default=None)
        line = attrs.evolve(_joined(line, each), times=times, last_since_s=last_s)
    latest = max(repeats, key=lambda each: each.until_s)
    detail = latest.detail
    if line.code == STALL:
        detail = f"the longest for {max(x.until_s - x.since_s for x in repeats):.1f} s"
    elif any(each.detail != detail for each in repeats):
        detail = f"latest, at {names_text(latest.nodes)}: {detail}"
    return attrs.evolve(line, detail=detail)


def episodes_in(entries: Iterable[Entry], vocabulary: Vocabulary) -> Iterator[Episode]:
    """Yield an episode for each story record, on the wall clock, and reword unclean stops.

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
            if record.type == "stops" and crashed[node]:
                record = attrs.evolve(record, type="exits_after_a_crash")
            crashed[node].clear()
        yield episode_of(node, attrs.astuple(record), vocabulary)


def ends_of(boots: Sequence[TracedBoot], wanted: Filter) -> Iterator[Entry]:
    """Yield a decision for the end of each boot, since a killed node cannot record one."""
    latest = {boot.node: boot for boot in boots}
    for boot in boots:
        code = "trace_ends" if boot is latest[boot.node] else "disappears"
        code, path = "stops" if boot.has_stopped else code, f"/{boot.node}"
        record = sys.maxsize, 0.0, "decision", path, 0, 0, 0, 0, code, 0, 0.0, 0.0, "{}", 0
        if boot.boot_id and any(wanted.of_file(boot.node, [record])):
            yield boot.last_s, boot.node, record


def _key_of_peers(vocabulary: Vocabulary, episode: Episode) -> Hashable:
    # Keep nodes apart if their stalls differ in length, or if one succeeds the other.
    if episode.code == STALL or vocabulary.term(episode.code).is_exclusive:
        return _key_of_nodes(episode)
    return _event_of(episode), tuple(episode.peers)


def _key_of_nodes(episode: Episode) -> Hashable:
    return _event_of(episode), bool(episode.peers), frozenset(episode.nodes)


def _event_of(episode: Episode) -> Hashable:
    return episode.actor, episode.code, episode.subject, episode.detail, episode.times


def table(story: Story) -> Iterator[str]:
    """Yield the story as a text table, with a notice if it is empty or truncated."""
    if story.is_cut:
        yield "... earlier lines are omitted: see --story N and --until TIME"
    if story.episodes:
        yield from episode_lines(story.episodes)
    if story.routine:
        yield "... routine repair is omitted: see --all"
    elif not story.episodes:
        yield "no decisions were recorded"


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
    sentence = f"{episode.what} {names_text(episode.peers)}".rstrip()
    sentence += f": {episode.amount:,}" if episode.amount else ""
    if len(episode.shares) > 1:
        shares = [f"{amount:,} at {node}" for node, amount in episode.shares.items()]
        sentence += f" ({names_text(shares, ', ')})"
    if episode.last_since_s is not None:
        last = time_text(episode.last_since_s)[:-3]
        sentence += f", {episode.times:,} separate times in this span, the last at {last}"
    if why := episode.why:
        sentence += f"{';' if episode.amount else ':'} {why}"
    length_s = round(episode.until_s - episode.since_s, 1)
    return (
        time_text(episode.since_s)[:-3],
        f"{length_s:.1f}" if length_s else "",
        printable(names_text(episode.nodes)),
        printable(episode.actor or "-"),
        printable(f"{sentence} ({episode.detail})" if episode.detail else sentence),
    )


def _day_text(wall_s: float) -> str:
    return "" if wall_s < WALL_FROM else f"{dt.datetime.fromtimestamp(wall_s, dt.UTC):%Y-%m-%d} UTC"


def as_json_lines(story: Story) -> Iterator[str]:
    """Return one object for each line, with all its nodes and peers."""
    return (json.dumps(each.as_row()) for each in story.episodes)
