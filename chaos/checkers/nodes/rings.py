"""In the end all nodes report the same ring, and no ring change is under way."""

from collections.abc import Mapping
from typing import Any

import attrs


@attrs.frozen
class SeenRing:
    """The ring as one node reports it."""

    epoch: int
    digest: str
    is_changing: bool
    members: tuple[str, ...]

    @classmethod
    def of(cls, body: Mapping[str, Any]) -> "SeenRing":
        """Read a node's answer to the topic `ring`."""
        members = tuple(sorted(each["id"] for each in body["nodes"]))
        return cls(body["epoch"], body["digest"], body["change"] is not None, members)


def differences(rings: Mapping[str, SeenRing]) -> list[str]:
    """Return the reasons why these nodes do not yet agree on one ring that is not changing."""
    reasons = [
        f"{node} has a changing ring of epoch {ring.epoch}"
        for node, ring in rings.items()
        if ring.is_changing
    ]
    if len({ring.digest for ring in rings.values()}) > 1:
        reasons += [f"{node} has the ring of epoch {ring.epoch}" for node, ring in rings.items()]
    return reasons
