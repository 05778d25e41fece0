"""Strays: replicas on nodes that no longer own them.

A node that loses a partition to another one drops its replica. If the replica stayed, it would miss
all later writes, and serve outdated records once its node owns the partition again.
"""

from collections.abc import Mapping
from typing import Final

from chaos.history.violation import OWNERS_ONLY, Violation

_KEYS_SHOWN: Final = 8


def check(strays: Mapping[str, Mapping[str, str]], at_s: float) -> list[Violation]:
    """Return a violation for each node that holds replicas it does not own.

    Args:
        strays: by node and key, the version of the replica as text.
        at_s: when the replicas were read, in seconds since the start of the run.
    """
    found: list[Violation] = []
    for node, held in strays.items():
        if held:
            shown = [f"{key!r} {stamp}" for key, stamp in held.items()][:_KEYS_SHOWN]
            more = f" and {len(held) - len(shown)} more" if len(held) > len(shown) else ""
            text = f"{node} holds replicas that it does not own: {', '.join(shown)}{more}."
            found.append(Violation(OWNERS_ONLY, text, next(iter(held)), at_s, nodes=(node,)))
    return found
