"""Executes commands on one key as a node does."""

from cluster.redis.core.commands.answers import Problem
from cluster.redis.core.commands.calls import execute
from cluster.redis.core.commands.cell import KeyCell

WALL_MS = 1_700_000_000_000


class Key:
    """A key that commands change."""

    def __init__(self, body=None, expiry_ms=0, value_max=1 << 20):
        self.cell = KeyCell(body, expiry_ms, WALL_MS, value_max)

    def __call__(self, line, *words):
        """Execute a command and return its answer; `line` is split at blanks, `words` are not."""
        call = [*line.encode().split(), *words]
        call[0] = call[0].lower()
        outcome = execute([call], self.cell)
        self.cell = KeyCell(outcome.body, outcome.expiry_ms, self.cell.wall_ms, self.cell.value_max)
        answer = outcome.answers[0]
        return f"-{answer}" if isinstance(answer, Problem) else answer
