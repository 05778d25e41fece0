"""The guided search. Most schedules repeat the shortest known way to a situation, and go on.

Each theme has a search of its own: one search with all troubles gets lost among its situations.
"""

import itertools
import random
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

import attrs

from chaos._selftest.explore import parts
from chaos._selftest.explore.adversary import Adversary, draw_setup
from chaos._selftest.explore.history import Broken
from chaos._selftest.explore.replay import make_world, play_out
from chaos._selftest.explore.schedule import Schedule, Step
from chaos._selftest.explore.situations import Situations
from chaos._selftest.explore.world import PROBES, World

THEMES: Final = {
    "guesses": ("", "contests reorder repair batch suspect forget"),
    "direct-guesses": ("", "contests direct reorder batch suspect refuse forget"),
    "late": ("", "reorder repair touch pause one refuse"),
    "restarts": ("", "restart reorder"),
    "rings": ("", "ring reorder"),
    "few": ("", "few ring reorder registers restart"),
    "five": ("", "five reorder restart suspect refuse"),
    "registers": ("", "registers restart reorder suspect"),
    "levels": ("", "registers one reorder touch repair"),
    "batches": ("", "batch reorder registers suspect refuse"),
    "direct": ("", "direct restart reorder refuse batch"),
    "direct-batches": ("", "direct batch refuse suspect registers pause"),
    "direct-moving": ("", "direct ring reorder restart"),
    "sessions": ("", "sessions direct one reorder batch touch restart registers"),
    "refusals": ("", "refuse reorder repair suspect touch one batch"),
    "forgetting": ("", "forget reorder repair long clocks direct"),
    "clocks": ("", "clocks direct reorder restart registers"),
    "moving": ("", "ring restart registers reorder refuse"),
    "long-answers": ("nodes=5 ring=123 reply_bytes_max=40", "gaps batch reorder ring restart"),
    "old-registers": ("nodes=3 ring=123", "registers long repair one"),
    "healthy": ("", "meetings quiet touch direct batch one"),
    "loads": ("", "loads quiet reorder direct restart repair suspect ring one"),
    **parts.THEMES,
}
"""By name: words for each setup, and troubles. The first three troubles are always on."""

_ALWAYS_ON: Final = 3
SCHEDULES_PER_SEED: Final = 25_000
STEPS_MAX: Final = 70
"""Longest way to a situation that is kept."""

Result: TypeAlias = tuple[Schedule, Broken | None]


@attrs.define
class _Way:
    schedule: Schedule
    troubles: Sequence[str]
    kind: Hashable = ""
    tries: int = 0


class _Archive:
    """The shortest known way to each situation."""

    def __init__(self) -> None:
        self.ways: Final[dict[Hashable, _Way]] = {}
        self._groups: Final[dict[tuple[Hashable, int], list[_Way]]] = {}
        self._tries: Final = Counter[Hashable]()

    def note(self, situation: Hashable, danger: int, way: _Way, length: int) -> None:
        """Keep the first `length` steps as the way to a situation, unless one is shorter."""
        known = self.ways.get(situation)
        if known is None:
            known = self.ways[situation] = attrs.evolve(way)
            known.kind = situation[0] if isinstance(situation, tuple) else ""
            self._groups.setdefault((known.kind, danger), []).append(known)
        if length <= len(known.schedule.steps):
            known.schedule = Schedule(way.schedule.setup, way.schedule.steps[:length])
            known.troubles = way.troubles

    def choose(self, rng: random.Random) -> _Way:
        """Draw a kind and danger; of a few such ways, take a short one that was rarely tried."""
        weights = [
            2.4 ** group[1] / (1 + self._tries[group] / 20 / len(ways) ** 0.5)
            for group, ways in self._groups.items()
        ]
        (group,) = rng.choices(list(self._groups), weights)
        some = rng.choices(self._groups[group], k=3)
        way = min(some, key=lambda each: (3 + each.tries) * (5 + len(each.schedule.steps)) ** 2)
        self._tries[group] += 1
        way.tries += 1
        return way


class _ThemeSearch:
    def __init__(self, seed: int, theme: str) -> None:
        self._rng: Final = random.Random(f"{seed} {theme}")  # noqa: S311 - it has to repeat
        self._words, self._troubles = THEMES[theme]
        self._archive: Final = _Archive()

    def play_next(self) -> Result:
        """Play a new schedule or vary a known one; if it holds, archive its situations."""
        rng, archive = self._rng, self._archive
        if rng.random() < min(0.7, len(archive.ways) / 150):
            way = archive.choose(rng)
        else:
            named = enumerate(self._troubles.split())
            on = [name for at, name in named if at < _ALWAYS_ON or rng.randrange(2)]
            way = _Way(Schedule(draw_setup(rng, on, self._words)), on)
        world = make_world(way.schedule.setup, Situations)
        played: list[Step] = []
        seen: dict[Hashable, tuple[int, int]] = {}

        def watched(steps: Iterable[Step]) -> Iterator[Step]:
            for step in steps:
                played.append(step)
                before = world.network.deliveries
                yield step
                is_idle = world.network.deliveries == before and step[0] in ("hold", "park", "lose")
                for part in () if is_idle or len(played) > STEPS_MAX else world.parts:
                    for situation, danger in part.situations():
                        seen.setdefault(situation, (danger, len(played)))

        # Probes take time, and the invariants see all but the values of registers without them.
        is_quick = rng.randrange(6) and not world.setup.parts
        quick_probes = PROBES[:1] if "registers" in way.troubles else ()
        probes = quick_probes if is_quick else PROBES
        broken = play_out(world, watched(self._vary(way, world)), probes)
        way = _Way(Schedule(world.setup, tuple(played)), way.troubles)
        if not broken:
            for situation, (danger, length) in seen.items():
                archive.note(situation, danger, way, length)
        return way.schedule, broken

    def _vary(self, way: _Way, world: World) -> Iterator[Step]:
        """Follow a way, perhaps with fewer steps or another move within it, and then go on."""
        rng, steps = self._rng, way.schedule.steps
        if not steps:
            yield from Adversary(rng, way.troubles, world).opening()
        elif not rng.randrange(4):
            steps = tuple(step for step in steps if rng.random() > 2 / len(steps))
        cut = len(steps) if rng.randrange(4) else rng.randint(0, len(steps))
        yield from steps[:cut]
        yield from Adversary(rng, way.troubles, world).follow_up(way.kind)
        yield from steps[cut:]
        adversary = Adversary(rng, way.troubles, world)
        yield from adversary.steps(rng.randint(0, 3))
        if rng.randrange(3):
            yield from adversary.closing()


def search(seed: int, count: int, themes: Iterable[str] = THEMES) -> Iterator[Result]:
    """Play so many schedules, of each theme in turn. The same arguments give the same schedules."""
    searches = [_ThemeSearch(seed, theme) for theme in themes]
    return (each.play_next() for each in itertools.islice(itertools.cycle(searches), count))
