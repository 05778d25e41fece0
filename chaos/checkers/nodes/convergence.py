"""Convergence: in the end all owners of a key hold the same record.

This compares the replicas of nodes, not answers to clients, so it finds an outdated replica even if
no read has met it. An owner without a record is outdated, too, if another one has it.
"""

from collections.abc import Mapping
from typing import Final

from chaos.history.violation import Violation

_NODES_SHOWN: Final = 8


def check(
    replicas: Mapping[str, Mapping[str, str | None]], name: str, at_s: float
) -> list[Violation]:
    """Return a violation for each key whose owners differ.

    Args:
        replicas: by key and owner, the version of the replica as text; None: no replica.
        name: the property: "convergence", or "convergence after reads".
        at_s: when the replicas were read, in seconds since the start of the run.
    """
    found: list[Violation] = []
    for key, held in replicas.items():
        if len(set(held.values())) > 1:
            newest = max(stamp for stamp in held.values() if stamp is not None)
            behind = tuple(node for node, stamp in held.items() if stamp != newest)
            shown = [f"{node} {stamp or 'nothing'}" for node, stamp in held.items()]
            more = f" and {len(shown) - _NODES_SHOWN} more" if len(shown) > _NODES_SHOWN else ""
            text = (
                f"the owners of {key!r} differ: {', '.join(shown[:_NODES_SHOWN])}{more}; behind: "
                f"{', '.join(behind[:_NODES_SHOWN])}."
            )
            found.append(Violation(name, text, key, at_s, nodes=behind))
    return found
