"""Draws schedules for `mix` that favour races, and shortens those that fail.

python -m tests.core.paxos.models.mix_draw --seeds 0 10000
"""

import argparse
import enum
import itertools
import random
import sys
import time
from typing import Any

import attrs

from cluster.core.messages.operations import ReplicaWrite, ReplicaWriteReply
from cluster.core.messages.paxos import (
    RegisterAccept,
    RegisterAccepted,
    RegisterPrepare,
    RegisterPromise,
)
from cluster.core.values import Level
from tests.core.paxos.models.mix import (
    KEYS,
    SPACING,
    Ask,
    Calm,
    Condition,
    Cut,
    Mute,
    Play,
    Repeat,
    Restart,
    Schedule,
)
from tests.core.paxos.models.one_order import Does

PAUSES_S = (0.0, 0.0, 0.0005, 0.001, 0.001, 0.002, 0.002, 0.004, 0.02, 0.3)
MUTES = (
    (RegisterAccept,),
    (RegisterAccept,),
    (RegisterAccepted,),
    (ReplicaWrite,),
    (ReplicaWriteReply,),
    (RegisterPromise, RegisterPrepare),
)
ORDINARY = (Does.SET, Does.SET, Does.SET, Does.GET, Does.GET, Does.DELETE, Does.TOUCH, Does.EXPIRE)
ATOMIC = (Does.INCREMENT, Does.INCREMENT, Does.INCREMENT, Does.ADD, Does.REPLACE, Does.REMOVE)
LEVELS = (Level.QUORUM, Level.QUORUM, Level.QUORUM, Level.ALL, Level.LINEARIZABLE)
WRITES = (*[Does.SET] * 5, Does.DELETE, Does.GET, Does.GET)


class Kind(enum.Enum):
    """The kind of schedule to draw."""

    MIXED = "mixed"
    """Operations at all levels; some schedules have no atomic ones."""
    LATE = "late"
    """A write at ONE reaches a register after it was answered."""
    AGAIN = "again"
    """Two nodes write the same registers again and again."""


def drawn(seed: int, kind: Kind = Kind.MIXED) -> Schedule:
    """Return the schedule of a seed."""
    return _Draw(random.Random(seed), kind).schedule(seed)


class _Draw:
    def __init__(self, rng: random.Random, kind: Kind) -> None:
        self.rng, self.kind = rng, kind
        self.nodes, self.owners = rng.choice([(3, 3), (4, 3), (4, 3), (4, 3), (6, 5)])
        names = [f"n{number + 1}" for number in range(self.nodes)]
        self.names = names
        self.busy = rng.sample(names, 2)
        """The nodes that get most requests."""
        self.levels = (*LEVELS, Level.ONE) if rng.random() < 0.2 else LEVELS
        self.atomic = rng.choice([0.0, 0.15, 0.3, 0.5])
        self.keys = rng.choice([KEYS[:1], KEYS[:1], KEYS[:1], KEYS])
        self.ordinary = ORDINARY
        if kind is Kind.AGAIN:
            self.levels, self.ordinary = (*[Level.LINEARIZABLE] * 9, Level.QUORUM), WRITES
            self.atomic = rng.choice([0.0, 0.2])
        self.numbers = itertools.count(1)
        self.ends = rng.sample(range(1, 40), 39)

    def schedule(self, seed: int) -> Schedule:
        rng = self.rng
        steps = self.late() if self.kind is Kind.LATE else self.steps(rng.randint(5, 12))
        return Schedule(
            self.nodes,
            self.owners,
            seed,
            tuple(rng.choice([0, rng.randint(-200, 200)]) for _ in self.names),
            late=rng.choice([0.0, 0.1, 0.3]),
            late_s=rng.choice([0.005, 0.05, 0.5]),
            drop=rng.choice([0.0, 0.0, 0.1, 0.3]),
            duplicate=rng.choice([0.0, 0.2]),
            steps=tuple(steps),
        )

    def steps(self, asks: int) -> list[tuple[Any, float]]:
        rng = self.rng
        steps: list[tuple[Any, float]] = []
        for _ in range(asks):
            steps.append((self.ask(), rng.choice(PAUSES_S)))
            if rng.random() < 0.3:
                steps.append((self.trouble(), rng.choice(PAUSES_S)))
        return steps

    def late(self) -> list[tuple[Any, float]]:
        """Cut a node off for a while, and write at ONE, most likely through that node."""
        rng, away = self.rng, self.rng.choice(self.names)
        others = [name for name in self.names if name != away]
        gone = Cut(tuple(itertools.chain(*(((away, one), (one, away)) for one in others))))
        does, value = rng.choice([Does.SET, Does.SET, Does.DELETE]), SPACING * next(self.numbers)
        node = rng.choice([away, away, *others])
        write = Ask(node, does, Level.ONE, self.keys, value, timeout_s=rng.choice([1.0, 5.0]))
        steps = [(gone, 0.0), *self.asks(rng.randint(1, 5))]
        steps.append((rng.choice([Calm(), gone]), rng.choice([0.5, 13.0])))
        steps.append((write, rng.choice([0.5, 6.0])))
        return [*steps, *self.asks(rng.choice([0, 1, 2])), (Calm(), 0.0)]

    def asks(self, count: int) -> list[tuple[Any, float]]:
        return [(self.ask(), self.rng.choice(PAUSES_S)) for _ in range(count)]

    def ask(self) -> Ask:
        rng = self.rng
        node = rng.choice(self.busy if rng.random() < 0.8 else self.names)
        is_atomic = rng.random() < self.atomic
        does = rng.choice(ATOMIC if is_atomic else self.ordinary)
        level = Level.LINEARIZABLE if is_atomic else rng.choice(self.levels)
        keys = self.keys if rng.random() < 0.5 else (rng.choice(self.keys),)
        value = 1 if does is Does.INCREMENT else SPACING * next(self.numbers)
        has_end = does is Does.TOUCH or rng.random() < (0.7 if does is Does.EXPIRE else 0.3)
        end = self.ends[next(self.numbers)] if has_end else 0
        condition = Condition.NONE
        if does in (Does.REPLACE, Does.REMOVE):
            condition = rng.choice([*Condition, Condition.LAST, Condition.VERSION])
        return Ask(node, does, level, keys, value, end, condition, rng.choice([0.3, 1.0, 1.0]))

    def trouble(self):
        rng = self.rng
        drawn = rng.random()
        node = rng.choice(self.busy if rng.random() < 0.6 else self.names)
        if drawn < 0.2:
            return Restart(node)
        if drawn < 0.35:
            return Repeat(rng.randrange(3))
        if drawn < 0.75:
            return Mute(node, rng.choice(MUTES))
        if drawn < 0.9:
            pairs = [(a, b) for a in self.names for b in self.names if a != b]
            return Cut(tuple(rng.sample(pairs, rng.randrange(len(pairs) // 2))))
        return Calm()


def problems(schedule: Schedule) -> list[str]:
    return Play(schedule).run()


def shrunk(schedule: Schedule, tries: int = 10) -> Schedule:
    """Return a schedule that still fails, with as few steps and faults as possible."""

    def failing(changed: Schedule) -> Schedule | None:
        for seed in range(tries):
            tried = attrs.evolve(changed, seed=schedule.seed + seed * 1_000_003)
            if problems(tried):
                return tried
        return None

    calm = [
        {"drop": 0.0},
        {"duplicate": 0.0},
        {"late": 0.0},
        {"skews_ms": (0,) * schedule.nodes},
    ]
    for change in calm:
        schedule = failing(attrs.evolve(schedule, **change)) or schedule
    at = 0
    while at < len(schedule.steps):
        steps = schedule.steps[:at] + schedule.steps[at + 1 :]
        shorter = failing(attrs.evolve(schedule, steps=steps))
        if shorter is None:
            at += 1
        else:
            schedule, at = shorter, 0
    return schedule


def say(*lines: str) -> None:
    sys.stdout.write("\n".join((*lines, "")))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, nargs=2, default=(0, 1000))
    parser.add_argument("--shrink", action="store_true")
    parser.add_argument("--kind", type=Kind, default=Kind.MIXED)
    options = parser.parse_args()
    began, found = time.monotonic(), 0
    for seed in range(*options.seeds):
        schedule = drawn(seed, options.kind)
        wrong = problems(schedule)
        if wrong:
            found += 1
            say(f"seed {seed}", *wrong)
            if options.shrink:
                schedule = shrunk(schedule)
                say("shrunk:", *map(str, schedule.steps), *problems(schedule))
    took_s = time.monotonic() - began
    say(f"{found} of {options.seeds[1] - options.seeds[0]} fail, {took_s:.1f} s")


if __name__ == "__main__":
    main()
