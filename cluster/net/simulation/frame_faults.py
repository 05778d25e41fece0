"""Decides whether a frame is lost, delayed, duplicated, reordered, corrupted or just delivered.

The simulated network and real nodes share one function, `apply_faults`. It draws random numbers
only when a rule needs them.

Corruption is always detectable. Frames rely on TCP's checksum and have none of their own, so a
flipped bit inside a value would go unnoticed. A corrupted frame therefore has an invalid first
byte, is truncated, or has trailing garbage.
"""

import math
import random
from typing import Final, TypeAlias

import attrs

from cluster.net.simulation.fault_rules import FaultRule, Path
from cluster.net.simulation.message_names import names_of
from cluster.wire.dissect import dissect

_TAIL_SHARE: Final = 0.01
"""The fraction of delays above `high_s`, for distributions that have a tail."""
_TAIL_LENGTH: Final = 10.0
"""The maximum delay above `low_s`, as a multiple of `high_s - low_s`."""
_PARETO_SHAPE: Final = 1.5
_PARETO_HIGH: Final = _TAIL_SHARE ** (-1 / _PARETO_SHAPE) - 1
_EXPONENTIAL_HIGH: Final = -math.log(_TAIL_SHARE)

_NO_FIRST_BYTE: Final = 0xC1
"""An invalid first byte in both msgpack and JSON. It is assigned rather than flipped, so that a
second rule cannot undo the corruption.
"""
_FLIPS_MAX: Final = 8
_GARBAGE_BYTES_MAX: Final = 16

Delays: TypeAlias = tuple[tuple[FaultRule, float], ...]
"""The rules that delay a frame, each with its seconds."""
Hits: TypeAlias = list[tuple[str, FaultRule, bytes, float]]
"""Each hit holds its key in `FaultTable.counters`, the rule, the original frame and the delay."""


@attrs.frozen
class Arrival:
    """A frame that will be delivered.

    Attributes:
        frame: its bytes.
        delays: added to the base latency.
        in_order: whether it keeps its position among the connection's other in-order frames.
    """

    frame: bytes
    delays: Delays = ()
    in_order: bool = True


@attrs.frozen
class FaultedFrame:
    """The effects of all faults on a frame.

    Attributes:
        parts: the frames to deliver, if any, in sending order.
        lost: the lost frames, each with the reason.
        hits: the faults that were applied. Their tallies have already been updated.
    """

    parts: tuple[Arrival, ...]
    lost: tuple[tuple[bytes, str], ...]
    hits: Hits = attrs.field(factory=list, eq=False)


def apply_faults(path: Path, frame: bytes, rng: random.Random) -> FaultedFrame:
    """Decide what happens to `frame` on `path`. `frame_delivery` handles clogs and slow links."""
    if path.is_cut:
        cuts = [rule for rule in path.barriers if rule.tally.hit()]
        return FaultedFrame((), ((frame, "cut"),), [("lost", cuts[0], frame, 0.0)])
    hits: Hits = []
    for rule in path.rules:
        if rule.kind == "drop" and _applies(rule, rng):
            return FaultedFrame((), ((frame, "dropped"),), [("lost", rule, frame, 0.0)])
    parts: list[Arrival] = [Arrival(frame)]
    lost: list[tuple[bytes, str]] = []
    if path.by_message:
        parts, lost = _by_message(path.by_message, frame, rng, hits)
    for kind in ("delay", "duplicate", "reorder", "corrupt"):
        for rule in path.rules:
            if rule.kind == kind:
                parts = [done for part in parts for done in _apply(rule, part, rng, hits)]
    return FaultedFrame(tuple(parts), tuple(lost), hits)


def delay_of(rule: FaultRule, rng: random.Random) -> float:
    """Return a random delay in seconds from the rule's distribution."""
    low_s, span_s = rule.low_s, rule.high_s - rule.low_s
    if rule.distribution == "uniform":
        return rng.uniform(low_s, rule.high_s)
    share_longer = 1.0 - rng.random()  # never 0
    if rule.distribution == "exponential":
        spans = -math.log(share_longer) / _EXPONENTIAL_HIGH
    else:
        spans = (share_longer ** (-1 / _PARETO_SHAPE) - 1) / _PARETO_HIGH
    return low_s + span_s * min(spans, _TAIL_LENGTH)


def _applies(rule: FaultRule, rng: random.Random) -> bool:
    return rng.random() < rule.rate and rule.tally.hit()


def _apply(rule: FaultRule, part: Arrival, rng: random.Random, hits: Hits) -> list[Arrival]:
    """Apply any rule except a drop to a frame, and return the frames to deliver."""
    if rule.kind == "delay":
        rule.tally.hit()
        hits.append(("delayed", rule, part.frame, late_s := delay_of(rule, rng)))
        return [attrs.evolve(part, delays=(*part.delays, (rule, late_s)))]
    if not _applies(rule, rng):
        return [part]
    if rule.kind == "duplicate":
        hits.append(("duplicated", rule, part.frame, 0.0))
        return [part, part]
    if rule.kind == "reorder":
        hits.append(("reordered", rule, part.frame, late_s := rng.uniform(0.0, rule.window_s)))
        return [attrs.evolve(part, delays=(*part.delays, (rule, late_s)), in_order=False)]
    hits.append(("corrupted", rule, part.frame, 0.0))
    return [attrs.evolve(part, frame=_damaged(part.frame, rng))]


def _by_message(
    rules: tuple[FaultRule, ...], frame: bytes, rng: random.Random, hits: Hits
) -> tuple[list[Arrival], list[tuple[bytes, str]]]:
    """Split the messages affected by a rule out of the frame. The others stay in one frame."""
    whole = dissect(frame)
    if whole is None:
        return [Arrival(frame)], []
    untouched: list[int] = []
    apart: list[Arrival] = []
    lost: list[tuple[bytes, str]] = []
    for number, name in enumerate(whole.names):
        names = names_of(name, alone := whole.frame_of([number]))
        own = [rule for rule in rules if rule.message in names]
        if drop := next((r for r in own if r.kind == "drop" and _applies(r, rng)), None):
            hits.append(("lost", drop, alone, 0.0))
            lost.append((alone, f"dropped {name}"))
            continue
        parts = [Arrival(alone)]
        for rule in own:
            if rule.kind != "drop":
                parts = [done for part in parts for done in _apply(rule, part, rng, hits)]
        if parts == [Arrival(alone)]:
            untouched.append(number)
        else:
            apart += [attrs.evolve(part, in_order=False) for part in parts]
    if len(untouched) == len(whole.names):
        return [Arrival(frame)], []
    return ([Arrival(whole.frame_of(untouched))] if untouched else []) + apart, lost


def _damaged(frame: bytes, rng: random.Random) -> bytes:
    """Return the frame, corrupted so that every reader rejects it."""
    how = rng.choice(("flip bits", "truncate", "extend")) if frame else "extend"
    if how == "flip bits":
        damaged = bytearray(frame)
        for _ in range(rng.randint(0, _FLIPS_MAX)):
            damaged[rng.randrange(len(frame))] ^= 1 << rng.randrange(8)
        damaged[0] = _NO_FIRST_BYTE
        return bytes(damaged)
    if how == "truncate":
        return frame[: rng.randrange(len(frame))]
    return frame + rng.randbytes(rng.randint(1, _GARBAGE_BYTES_MAX))
