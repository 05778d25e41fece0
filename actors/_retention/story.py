"""Keeps the latest records of a node's story, and merges those that repeat.

Some decisions are recorded every second for hours, such as hints or evictions, and a link may flap
all night. The repeats are merged into one record, so that they take one line and do not displace
the earlier records that explain them. A merged record cannot be cut to a period, so a node leaves
its latest records unmerged.
"""

from bisect import bisect, bisect_left
from collections import deque
from collections.abc import Iterator
from functools import reduce
from itertools import chain, pairwise
from typing import Final, NamedTuple

import attrs

from actors._episodes import Episode
from actors._fields import STORY_GAP_S
from actors._vocabulary import Vocabulary

RECORDS_MAX: Final = 2_000
UNMERGED_MAX: Final = 500
FLAPS_MIN: Final = 4
FLAP_GAP_S: Final = 300.0
"""A problem flaps if it occurs `FLAPS_MIN` times, with no longer gap than this."""
BURST_S: Final = 120.0
"""One occurrence fewer is enough if they all begin within this time."""
PAUSE_S: Final = 2.0
"""A problem has ended and returned if its records are further apart than this."""


class _Topic(NamedTuple):
    """What the repeats of an episode have in common."""

    actor: str
    code: str
    subject: str
    peers: tuple[str, ...]

    @classmethod
    def of(cls, episode: Episode) -> "_Topic":
        return cls(episode.actor, episode.code, episode.subject, tuple(episode.peers))


class KeptStory:
    """One node's episodes.

    Attributes:
        dropped_until: The time of the newest dropped episode; None if none was dropped.
    """

    def __init__(
        self,
        vocabulary: Vocabulary,
        records_max: int = RECORDS_MAX,
        unmerged_max: int = UNMERGED_MAX,
    ) -> None:
        self.dropped_until: float | None = None
        self.vocabulary: Final = vocabulary
        self._merged_max: Final = records_max - unmerged_max
        self._unmerged_max: Final = unmerged_max
        self._unmerged: Final = deque[Episode]()
        self._older: Final[dict[int, Episode]] = {}
        """Least recently updated first. Each key is `_count` at that update."""
        self._keys: Final[dict[_Topic, list[int]]] = {}
        """The keys of each topic's episodes, in ascending order."""
        self._count = 0

    def __iter__(self) -> Iterator[Episode]:
        return chain(self._older.values(), self._unmerged)

    def add(self, episode: Episode) -> None:
        """Keep an episode."""
        self._unmerged.append(episode)
        if len(self._unmerged) > self._unmerged_max:
            self._merge(self._unmerged.popleft())

    def _merge(self, episode: Episode) -> None:
        """Store an episode, merged with the earlier ones that it repeats."""
        if (blip := self._blip_ended_by(episode)) is not None:
            self._remove(blip)
            return
        topic = _Topic.of(episode)
        numbers = self._keys.get(topic)
        if numbers and _continues(self._older[numbers[-1]], episode):
            episode = _merged(self._remove(numbers[-1]), episode)
        elif episode.origin == "decision" and not episode.amount:
            # An occurrence keeps its own line until it ends or recurs, so that it stays visible.
            for each in [topic] if self.vocabulary.end_of(topic.code) else self._ended_by(topic):
                self._merge_flaps(each)
        self._count += 1
        self._older[self._count] = episode
        self._keys.setdefault(topic, []).append(self._count)
        if episode.origin == "problem":
            self._merge_flaps(topic)
        if len(self._older) > self._merged_max:
            self.dropped_until = self._remove(next(iter(self._older))).until_s

    def _ended_by(self, recovery: _Topic) -> list[_Topic]:
        return [recovery._replace(code=x) for x in self.vocabulary.term(recovery.code).ends]

    def _blip_ended_by(self, episode: Episode) -> int | None:
        """Return the key of a decision that this episode ends within its term's `blip_s`."""
        if not (blip_s := self.vocabulary.term(episode.code).blip_s):
            return None
        ended = self._ended_by(_Topic.of(episode))
        numbers = (x for topic in ended for x in self._keys.get(topic, [])[-FLAPS_MIN:])
        return next((x for x in numbers if episode.until_s < self._older[x].since_s + blip_s), None)

    def _merge_flaps(self, topic: _Topic) -> None:
        """Merge a problem's latest episode with the preceding ones, if the problem flaps."""
        numbers: list[int] = []
        flaps: list[Episode] = []
        for number in reversed(self._keys.get(topic, ())):
            if flaps and flaps[0].since_s > self._older[number].until_s + FLAP_GAP_S:
                break
            numbers.insert(0, number)
            flaps.insert(0, self._older[number])
        is_burst = len(flaps) > 1 and flaps[-1].since_s <= flaps[0].since_s + BURST_S
        if sum(each.times for each in flaps) >= FLAPS_MIN - is_burst:
            for number in (*self._recoveries_between(topic, numbers), *numbers[:-1]):
                self._remove(number)
            self._older[numbers[-1]] = reduce(_merged, flaps)

    def _recoveries_between(self, topic: _Topic, flaps: list[int]) -> list[int]:
        """Return the keys of the recoveries between `flaps` that end no other problem."""
        recovery = topic._replace(code=self.vocabulary.end_of(topic.code))
        others = [self._keys.get(each, []) for each in self._ended_by(recovery) if each != topic]
        numbers = [0, *self._keys.get(recovery, ())]
        between = numbers[bisect(numbers, flaps[0]) - 1 : bisect(numbers, flaps[-1])]
        return [
            number
            for previous, number in pairwise(between)
            if all(bisect(keys, previous) == bisect(keys, number) for keys in others)
        ]

    def _remove(self, number: int) -> Episode:
        episode = self._older.pop(number)
        numbers = self._keys[_Topic.of(episode)]
        del numbers[bisect_left(numbers, number)]
        if not numbers:
            del self._keys[_Topic.of(episode)]
        return episode


def _continues(earlier: Episode, later: Episode) -> bool:
    """Whether two episodes of one topic belong to the same occurrence."""
    gap_s = later.since_s - earlier.until_s
    if later.origin == "problem":
        return gap_s <= PAUSE_S
    return later.origin == "decision" and later.amount > 0 and gap_s <= STORY_GAP_S


def _merged(earlier: Episode, later: Episode) -> Episode:
    """Merge two episodes. A problem keeps its latest detail."""
    has_returned = not _continues(earlier, later)
    last_since_s = later.since_s if has_returned else earlier.last_since_s
    return attrs.evolve(
        later,
        since_s=min(earlier.since_s, later.since_s),
        amount=earlier.amount + later.amount,
        evidence=earlier.evidence_with(later),
        times=earlier.times + later.times - 1 + has_returned,
        last_since_s=later.last_since_s or last_since_s,
    )
