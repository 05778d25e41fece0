"""Draws single network and node faults at random, for the seed search and the swarm."""

import math
import random
from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs

NODES: Final = "n*"
CLIENTS: Final = "c*"
MESSAGES: Final = ("ReplicaWrite", "ReplicaWriteReply", "ReplicaRead", "ReplicaReadReply")
CLIENT_MESSAGES: Final = ("Write", "WriteReply", "Read", "ReadReply", "Settled")
WHOLE_FRAMES_SHARE: Final = 0.6


@attrs.frozen(kw_only=True)
class DrawnFault:
    """A call of a `World` method, and its duration in seconds, or None if it has no end."""

    method: str
    subjects: tuple[str | tuple[str, ...], ...]
    options: Mapping[str, Any] = attrs.field(factory=dict)
    for_s: float | None = None


@attrs.frozen(kw_only=True)
class Scene:
    """The random stream and the nodes from which a fault is drawn.

    Attributes:
        rng: the stream of this kind.
        names: all nodes.
        victim: the only node that may lose its disk, or stay away after a power cut. So a majority
            of the owners of each key keeps its disks.
        has_redis: whether nodes serve Redis clients, for which they are clients of each other.
    """

    rng: random.Random
    names: tuple[str, ...]
    victim: str = ""
    has_redis: bool = False

    def node(self) -> str:
        """Draw a node."""
        return self.rng.choice(self.names)

    def span(self, low_s: float = 0.4, high_s: float = 5.0) -> float:
        """Draw a duration; short ones are more likely."""
        return round(low_s + (high_s - low_s) * self.rng.random() ** 2, 2)

    def rate(self, low: float, high: float) -> float:
        """Draw the part of the frames that is affected."""
        return round(self.rng.uniform(low, high), 3)

    def whole(self, low: int, high: int) -> int:
        """Draw a whole number, on a logarithmic scale."""
        return int(low * math.pow(high / low, self.rng.random()))

    def ends(self) -> tuple[str, str]:
        """Draw senders and receivers: all nodes, a pair, all to one, clients and nodes."""
        node, other = self.rng.sample(self.names, 2)
        pairs = [
            (NODES, NODES),
            (node, other),
            (node, NODES),
            (NODES, node),
            (CLIENTS, NODES),
            (NODES, CLIENTS),
        ]
        return self.rng.choice(pairs)

    def sides(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Split all nodes into two parts."""
        names = self.rng.sample(self.names, len(self.names))
        cut = self.rng.randrange(1, len(names))
        return tuple(sorted(names[:cut])), tuple(sorted(names[cut:]))

    def message(self, ends: tuple[str, str]) -> dict[str, Any]:
        """Draw the affected message type; mostly none, which means whole frames."""
        if self.rng.random() < WHOLE_FRAMES_SHARE:
            return {}
        kinds = CLIENT_MESSAGES if CLIENTS in ends else MESSAGES
        return {"message": self.rng.choice(kinds)}


def _drop(scene: Scene) -> DrawnFault:
    ends = scene.ends()
    options = {"rate": scene.rate(0.02, 0.6)} | scene.message(ends)
    return DrawnFault(method="drop", subjects=ends, options=options, for_s=scene.span())


def _delay(scene: Scene) -> DrawnFault:
    ends = scene.ends()
    low_ms = scene.whole(1, 300)
    shape = scene.rng.choice(("uniform", "exponential", "pareto"))
    options = {"low_ms": low_ms, "high_ms": low_ms * scene.whole(1, 6), "distribution": shape}
    options |= scene.message(ends)
    return DrawnFault(method="delay", subjects=ends, options=options, for_s=scene.span())


def _cut(scene: Scene) -> DrawnFault:
    ends = scene.ends()
    return DrawnFault(method="cut", subjects=ends, for_s=scene.span())


def _blackhole(scene: Scene) -> DrawnFault:
    options = {"both": scene.rng.choice((False, True))}
    for_s = scene.span(2.0, 10.0)
    return DrawnFault(method="blackhole", subjects=scene.ends(), options=options, for_s=for_s)


def _clog(scene: Scene) -> DrawnFault:
    return DrawnFault(method="clog", subjects=scene.ends(), for_s=scene.span(0.3, 3.0))


def _partition(scene: Scene) -> DrawnFault:
    return DrawnFault(method="partition", subjects=scene.sides(), for_s=scene.span(0.5, 6.0))


def _isolate(scene: Scene) -> DrawnFault:
    return DrawnFault(method="isolate", subjects=(scene.node(),), for_s=scene.span(0.5, 6.0))


def _pause(scene: Scene) -> DrawnFault:
    return DrawnFault(method="pause", subjects=(scene.node(),), for_s=scene.span(0.2, 5.0))


def _lag(scene: Scene) -> DrawnFault:
    options = {"ms": scene.whole(5, 300)}
    return DrawnFault(method="lag", subjects=(scene.node(),), options=options, for_s=scene.span())


def _crash(scene: Scene) -> DrawnFault:
    return DrawnFault(method="crash", subjects=(scene.victim or scene.node(),))


DRAWS: Final[Mapping[str, Callable[[Scene], DrawnFault]]] = {
    "drop": _drop,
    "delay": _delay,
    "cut": _cut,
    "blackhole": _blackhole,
    "clog": _clog,
    "partition": _partition,
    "isolate": _isolate,
    "pause": _pause,
    "lag": _lag,
    "crash": _crash,
}
