"""Immutable snapshots of a running system's supervision tree, and their text form.

Taking a snapshot visits every actor without stopping any.
"""

from collections.abc import Iterator
from typing import TypeAlias

import attrs

__all__ = ["ActorTree", "GroupTree", "actors", "render"]


@attrs.frozen(kw_only=True)
class ActorTree:
    """An actor and its children. Counters cover all incarnations."""

    path: str
    state: str
    """new, starting, running, suspended, stopping, waiting (for a restart) or ended."""
    incarnation: int
    restarts: int
    crashes: int
    injected_crashes: int = 0
    """Crashes caused by `ActorSystem.crash`."""
    last_error: str
    queue_len: int
    queue_peak: int
    queue_capacity: int
    queue_weight: int
    control_len: int
    oldest_s: float = 0.0
    """Age of the oldest queued or current message."""
    stalled_s: float | None = None
    """How long a suspension or an `await` has delayed the actor's messages.

    None if the actor is idle, working, asking another actor, or suspended only by `suspend_all`.
    """
    recent_delays: int = 0
    """The number of stalls of at least 0.25 s in the last 30 s. It includes slow handlers if
    `on_slow` is set."""
    handled: int
    refused: int
    """Messages rejected by the full mailbox."""
    dropped: int
    """Messages dropped by the overflow policy."""
    dead: int
    late_replies: int
    waited_total_s: float
    waited_max_s: float
    took_total_s: float
    took_max_s: float
    helpers: int
    timers: int
    waiting_on: tuple[str, ...]
    """The actors that its handler is asking."""
    children: "tuple[Tree, ...]"


@attrs.frozen(kw_only=True)
class GroupTree:
    """A supervisor's group. An unnamed group has its parent's path."""

    path: str
    strategy: str
    running: bool
    restarts: int
    children: "tuple[Tree, ...]"


Tree: TypeAlias = ActorTree | GroupTree


def actors(tree: Tree) -> Iterator[ActorTree]:
    """Yield all actors, parents before children."""
    if isinstance(tree, ActorTree):
        yield tree
    for child in tree.children:
        yield from actors(child)


def render(tree: Tree) -> str:
    """Format the tree, one actor per line."""
    return "\n".join(_lines(tree, 0))


def _lines(tree: Tree, depth: int) -> Iterator[str]:
    indent = "  " * depth
    name = tree.path.rpartition("/")[2]
    if isinstance(tree, ActorTree):
        yield f"{indent}{name}  {_summary(tree)}"
    else:
        state = "running" if tree.running else "not running"
        yield f"{indent}{name}/  {state} {tree.strategy} restarts={tree.restarts}"
    for child in tree.children:
        yield from _lines(child, depth + 1)


def _summary(actor: ActorTree) -> str:
    parts = [
        actor.state,
        f"incarnation={actor.incarnation}",
        f"queue={actor.queue_len}/{actor.queue_capacity} peak={actor.queue_peak}",
        f"handled={actor.handled}",
    ]
    if actor.handled:
        waited_ms = 1000 * actor.waited_total_s / actor.handled
        took_ms = 1000 * actor.took_total_s / actor.handled
        parts.append(f"waited={waited_ms:.3f}ms took={took_ms:.3f}ms")
    parts += [
        f"{label}={value}"
        for label, value in (
            ("refused", actor.refused),
            ("dropped", actor.dropped),
            ("dead", actor.dead),
            ("late", actor.late_replies),
            ("crashes", actor.crashes),
            ("helpers", actor.helpers),
            ("timers", actor.timers),
        )
        if value
    ]
    if actor.waiting_on:
        parts.append(f"waiting_on={','.join(actor.waiting_on)}")
    if actor.last_error:
        parts.append(f"last_error={actor.last_error}")
    return " ".join(parts)
