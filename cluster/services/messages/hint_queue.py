"""Messages to and from the hint queue; it learns of missed writes from `replicator.Missed`."""

import attrs

from actors import Request


@attrs.frozen
class HintStatus:
    """The contents of the hint queue: the body of `/dist/hints`.

    Attributes:
        total: number of hints.
        bytes: their size.
        oldest_age_s: seconds since the oldest hint arrived, at most.
        targets: number of hints by peer, sorted.
    """

    total: int
    bytes: int
    oldest_age_s: float
    targets: dict[str, int]


@attrs.frozen
class HintsHeld:
    """Tells anti-entropy for which peers hints wait."""

    nodes: frozenset[str] = frozenset()


@attrs.frozen
class GetHints(Request[HintStatus]):
    """Asks `hint_queue` for its status."""


@attrs.frozen
class WaitDrained(Request[None]):
    """Asks `hint_queue` to answer as soon as it has no hints for a peer; None: for any peer.

    The answer does not cover writes whose outcome is still open.
    """

    node_id: str | None = None
