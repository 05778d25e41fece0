"""A problem of one node, as its story records it."""

from collections.abc import Sequence
from typing import Final

import attrs

LONG_SCRIPT_S: Final = 0.5
"""A script that blocks its database for this long is a problem."""


@attrs.frozen
class NodeProblem:
    """A current problem of one node.

    Attributes:
        kind: a stable code for programs.
        what: a verb phrase with the node, or its actor, as the subject and `peers` as the object.
        detail: the evidence.
        lasted_s: for how long it has existed, or 0 if that is unknown.
    """

    kind: str
    what: str
    detail: str
    peers: Sequence[str] = ()
    actor: str = ""
    lasted_s: float = 0.0
