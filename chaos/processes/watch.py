"""Reads gauges, counters and actor crashes from what real nodes answer to control topics.

The bodies are those of the topics `actors` and `stats`; the caller asks for them.
"""

from collections.abc import Iterator, Mapping, Sequence
from operator import getitem
from typing import Any, Final

from chaos.world.gauges import FRAMES, gauges_of, work_of

Body = Mapping[str, Any]

PREFIX: Final = "hypercache_dist_"


def gauges(actors: Body, stats: Body | None) -> dict[str, float]:
    """Return how much waits in a node, by the names of `chaos.world.gauges`.

    Args:
        actors: body of the topic `actors`.
        stats: body of the topic `stats`. None if the replicator did not answer, as when it is
            frozen: its gauges are left out.
    """
    tree = list(_cells(actors))
    if stats is None:
        return gauges_of(tree, getitem, None)
    connections = _sum(stats, "connections")
    return gauges_of(tree, getitem, stats["replicator"]) | {"connections": connections}


def lasting(looks: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """Return the lowest value of each gauge in several samples of a node.

    This leaves out what was there only for a moment.

    Args:
        looks: gauges of one node, one sample after the other; a gauge may be missing in some.
    """
    names = dict.fromkeys(name for look in looks for name in look)
    return {name: min(look[name] for look in looks if name in look) for name in names}


def crashes(actors: Body) -> dict[str, tuple[int, str]]:
    """Return the actors that have crashed without a fault: how often, and the latest error."""
    return {
        str(each["path"]): (count, str(each["last_error"]))
        for each in _cells(actors)
        if (count := each["crashes"] - each.get("injected_crashes", 0))
    }


def traffic(stats: Body) -> dict[str, float]:
    """Return the frames that a node has sent to its peers, and the counters of its work.

    Frames of client connections are left out: the chaos run itself causes them when it asks.
    """
    frames = _sum(stats, "frames_total", kind="peer", direction="out")
    heartbeats = _sum(stats, "heartbeat_frames_total", kind="peer")
    return {FRAMES: frames - heartbeats, **work_of(counters(stats))}


def counters(stats: Body) -> dict[str, float]:
    """Return all counters of a node."""
    named = [name for name, family in stats["metrics"].items() if family["kind"] == "counter"]
    return {
        **stats["replicator"],
        **{name: _sum(stats, name.removeprefix(PREFIX)) for name in named},
    }


def _cells(tree: Body) -> Iterator[Body]:
    """Yield the actors of a tree without its groups, which have no mailbox."""
    if "queue_len" in tree:
        yield tree
    for child in tree["children"]:
        yield from _cells(child)


def _sum(stats: Body, name: str, **labels: str) -> float:
    return sum(
        float(series["value"])
        for series in stats["metrics"][PREFIX + name]["series"]
        if labels.items() <= series["labels"].items()
    )
