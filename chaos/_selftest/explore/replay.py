"""Plays a whole schedule, and shrinks one that fails."""

import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence

import attrs

from chaos._selftest.explore.history import Broken
from chaos._selftest.explore.invariants import Invariants
from chaos._selftest.explore.parts import PARTS
from chaos._selftest.explore.parts.health import Health
from chaos._selftest.explore.schedule import Schedule, ScheduleError, Setup, Step
from chaos._selftest.explore.world import PROBES, World, WorldPart


def make_world(setup: Setup | str = "", *more: Callable[[World], WorldPart]) -> World:
    """Make a world with the invariants, the parts that its setup names, and further ones."""
    setup = Setup.parse(setup) if isinstance(setup, str) else setup
    names = list(filter(None, setup.parts.split(",")))
    if not PARTS.keys() >= set(names):
        raise ScheduleError(
            f"{setup.parts!r} names an unknown part: choose from {', '.join(PARTS)}"
        )
    return World(setup, [Invariants, Health, *(PARTS[name] for name in names), *more])


def play_out(world: World, steps: Iterable[Step], probes: Sequence[str] = PROBES) -> Broken | None:
    """Play steps and finish. Returns the broken promise; any error of a core is one."""
    try:
        for step in steps:
            world.step(step)
        world.finish(probes)
    except Broken as broken:
        return broken
    except ScheduleError:
        raise
    except Exception as error:  # noqa: BLE001 - it is the finding
        place = traceback.extract_tb(error.__traceback__)[-1]
        detail = f"{error} ({place.filename}:{place.lineno})"
        return Broken(f"{type(error).__name__} in {place.name}", detail)
    return None


def replay(schedule: Schedule | str, *more: Callable[[World], WorldPart]) -> Broken | None:
    """Play a schedule in a new world. Returns the broken promise; None if all hold."""
    schedule = Schedule.parse(schedule) if isinstance(schedule, str) else schedule
    return play_out(make_world(schedule.setup, *more), schedule.steps)


def shrink(schedule: Schedule, rule: str) -> Schedule:
    """Leave out steps and settings for as long as the same rule is broken."""
    while True:
        for simpler in _simpler(schedule):
            if (broken := replay(simpler)) is not None and broken.rule == rule:
                schedule = simpler
                break
        else:
            return schedule


def _simpler(schedule: Schedule) -> Iterator[Schedule]:
    setup, steps = schedule.setup, schedule.steps
    for size in (4, 1, 2):
        for at in range(len(steps) - size, -1, -size):
            yield Schedule(setup, steps[:at] + steps[at + size :])
    words = str(setup).split()
    for word in words:
        if not word.startswith(("nodes=", "ring=", "parts=")):
            rest = " ".join(each for each in words if each != word)
            if not setup.parts or Setup.parse(rest).options == setup.options:
                yield attrs.evolve(schedule, setup=Setup.parse(rest))
