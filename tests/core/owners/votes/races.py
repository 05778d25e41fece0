"""Plays scripted races in the explorer's world. docs/internals/explorer.md lists the steps."""

from chaos._selftest.explore.history import WRITES
from chaos._selftest.explore.replay import make_world


def seen(setup, steps):
    """Play and judge. Returns the result of each operation, or its outcome if it has none."""
    world = make_world(setup)
    operations = world.play(steps)
    world.finish()
    return [
        each.result if each.outcome == "ok" and each.kind not in WRITES else each.outcome
        for each in operations
    ]


def unheard(name, digits, call):
    """Return steps in which these nodes lose all that a node sends them for a call."""
    holds = "; ".join(f"hold {name} n{digit}" for digit in digits)
    return f"{holds}; {call}; {holds.replace('hold', 'lose')}"
