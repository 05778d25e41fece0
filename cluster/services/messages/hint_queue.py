"""Messages to and from the hint queue. Missed writes arrive as `replicator.Missed`."""

import attrs

from actors import Request


@attrs.frozen
class HintStatus:
    """A summary of the hint queue, served at `/dist/hints`.

    Attributes:
        total: number of hints.
        bytes: their total size.
        oldest_age_s: upper bound on the age of the oldest hint.
        targets: number of hints per peer, sorted by peer id.
    """

    total: int
    bytes: int
    oldest_age_s: float
    targets: dict[str, int]


@attrs.frozen
class HintsHeld:
    """Tells anti-entropy which peers have pending hints."""

    nodes: frozenset[str] = frozenset()


@attrs.frozen
class GetHints(Request[HintStatus]):
    """Asks `hint_queue` for its status."""


@attrs.frozen
class WaitDrained(Request[None]):
    """Asks `hint_queue` to answer once it has no hints for `node_id`.

    If `node_id` is None, it waits until there are no hints for any peer. Writes that are still in
    flight may create more hints afterwards.
    """

    node_id: str | None = None
