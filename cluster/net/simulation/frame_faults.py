"""Decides what happens to one frame: lost, delayed, duplicated, reordered, damaged, or delivered.

One pure function serves the simulated network and the faults of real nodes. Random numbers are
drawn only where a rule needs one.

A reader can always detect the damage. A frame carries no checksum of its own, because TCP has one,
so a flipped bit inside a value would go unnoticed. A damaged frame therefore has an invalid first
byte, lacks its end, or has extra bytes after its end.
"""

import math
import random
from typing import Final

import attrs

from cluster.net.simulation.fault_rules import FaultRule, Path
from cluster.wire.dissect import dissect

_TAIL_SHARE: Final = 0.01
"""Share of delays beyond `high_s`, for distributions that have a tail."""
_TAIL_LENGTH: Final = 10.0
"""Longest delay beyond `low_s`, as a multiple of the span from `low_s` to `high_s`."""
_PARETO_SHAPE: Final = 1.5
_PARETO_HIGH: Final = _TAIL_SHARE ** (-1 / _PARETO_SHAPE) - 1
_EXPONENTIAL_HIGH: Final = -math.log(_TAIL_SHARE)

_NO_FIRST_BYTE: Final = 0xC1
"""Begins no frame: msgpack never uses this byte, and JSON cannot begin with it. It is always the
same, so that a second rule does not repair what the first one has damaged.
"""
_FLIPS_MAX: Final = 8
_GARBAGE_BYTES_MAX: Final = 16


@attrs.frozen
class Arrival:
    """A frame that arrives.

    Attributes:
        frame: its bytes.
        delay_s: added to the latency.
        in_order: whether later frames that are in order stay behind it.
    """

    frame: bytes
    delay_s: float = 0.0
    in_order: bool = True


@attrs.frozen
class FaultedFrame:
    """The effects of all faults on a frame.

    Attributes:
        parts: the frames that arrive, in the order of sending; empty if none does.
        lost: the frames that are lost, each with the reason.
        counts: the faults that struck, as keys of `FaultTable.counters`.
    """

    parts: tuple[Arrival, ...]
    lost: tuple[tuple[bytes, str], ...]
    counts: tuple[str, ...]


def apply_faults(path: Path, frame: bytes, rng: random.Random) -> FaultedFrame:
    """Decide what happens to `frame` on `path`. `frame_delivery` handles clogs and slow links."""
    if path.is_cut:
        return FaultedFrame((), ((frame, "cut"),), ("lost",))
    counts: list[str] = []
    for rule in path.rules:
        if rule.kind == "drop" and _applies(rule, rng):
            return FaultedFrame((), ((frame, "dropped"),), ("lost",))
    parts: list[Arrival] = [Arrival(frame)]
    lost: list[tuple[bytes, str]] = []
    if path.by_message:
        parts, lost = _by_message(path.by_message, frame, rng, counts)
    for kind in ("delay", "duplicate", "reorder", "corrupt"):
        for rule in path.rules:
            if rule.kind == kind:
                parts = [done for part in parts for done in _apply(rule, part, rng, counts)]
    return FaultedFrame(tuple(parts), tuple(lost), tuple(counts))


def delay_of(rule: FaultRule, rng: random.Random) -> float:
    """A delay in seconds, drawn from the rule's distribution."""
    low_s, span_s = rule.low_s, rule.high_s - rule.low_s
    if rule.distribution == "uniform":
        return rng.uniform(low_s, rule.high_s)
    left = 1.0 - rng.random()  # above 0
    if rule.distribution == "exponential":
        late = -math.log(left) / _EXPONENTIAL_HIGH
    else:
        late = (left ** (-1 / _PARETO_SHAPE) - 1) / _PARETO_HIGH
    return low_s + span_s * min(late, _TAIL_LENGTH)


def _applies(rule: FaultRule, rng: random.Random) -> bool:
    return rng.random() < rule.rate


def _apply(rule: FaultRule, part: Arrival, rng: random.Random, counts: list[str]) -> list[Arrival]:
    """Apply a rule other than a drop to a frame that arrives."""
    if rule.kind == "delay":
        counts.append("delayed")
        return [attrs.evolve(part, delay_s=part.delay_s + delay_of(rule, rng))]
    if not _applies(rule, rng):
        return [part]
    if rule.kind == "duplicate":
        counts.append("duplicated")
        return [part, part]
    if rule.kind == "reorder":
        counts.append("reordered")
        late_s = part.delay_s + rng.uniform(0.0, rule.window_s)
        return [attrs.evolve(part, delay_s=late_s, in_order=False)]
    counts.append("corrupted")
    return [attrs.evolve(part, frame=_damaged(part.frame, rng))]


def _by_message(
    rules: tuple[FaultRule, ...], frame: bytes, rng: random.Random, counts: list[str]
) -> tuple[list[Arrival], list[tuple[bytes, str]]]:
    """Take the messages that a rule strikes out of the frame; the others travel on together."""
    whole = dissect(frame)
    if whole is None:
        return [Arrival(frame)], []
    untouched: list[int] = []
    apart: list[Arrival] = []
    lost: list[tuple[bytes, str]] = []
    for number, name in enumerate(whole.names):
        own = [rule for rule in rules if rule.message == name]
        if not own:
            untouched.append(number)
            continue
        alone = whole.frame_of([number])
        if any(rule.kind == "drop" and _applies(rule, rng) for rule in own):
            counts.append("lost")
            lost.append((alone, f"dropped {name}"))
            continue
        parts = [Arrival(alone)]
        for rule in own:
            if rule.kind != "drop":
                parts = [done for part in parts for done in _apply(rule, part, rng, counts)]
        if parts == [Arrival(alone)]:
            untouched.append(number)
        else:
            apart += [attrs.evolve(part, in_order=False) for part in parts]
    if len(untouched) == len(whole.names):
        return [Arrival(frame)], []
    return ([Arrival(whole.frame_of(untouched))] if untouched else []) + apart, lost


def _damaged(frame: bytes, rng: random.Random) -> bytes:
    """The frame, damaged so that every reader rejects it."""
    how = rng.randrange(3) if frame else 2
    if how == 0:
        damaged = bytearray(frame)
        for _ in range(rng.randint(0, _FLIPS_MAX)):
            damaged[rng.randrange(len(frame))] ^= 1 << rng.randrange(8)
        damaged[0] = _NO_FIRST_BYTE
        return bytes(damaged)
    if how == 1:
        return frame[: rng.randrange(len(frame))]
    return frame + rng.randbytes(rng.randint(1, _GARBAGE_BYTES_MAX))
