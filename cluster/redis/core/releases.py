"""Refuses what would go wrong at the nodes of an earlier release."""

from collections.abc import Collection

from cluster.redis.core.commands.answers import Problem
from cluster.redis.core.commands.cell import CommandError


def check_upgraded(feature: str, outdated: Collection[str]) -> None:
    """Raise `CommandError` if there are nodes whose release lacks a feature."""
    if outdated:
        why = f"{min(outdated)} runs release 0.4.0 or an earlier one"
        text = f"ERR {feature} need an upgrade of all nodes: {why}"
        raise CommandError(Problem(text, is_limit=True))
