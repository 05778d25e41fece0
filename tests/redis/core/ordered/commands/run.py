"""Executes commands on rows as the leader does, each as a transaction."""

from cluster.redis.core.commands.answers import Problem
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.ordered.commands.database import Database
from cluster.redis.core.ordered.commands.keys import KeyRows
from cluster.redis.core.ordered.rows import Rows
from tests.redis.core.commands.run import WALL_MS

VALUE_MAX = 1 << 20


class Store:
    """A database; `last` is the view of the last command, and `touched` how many rows it used."""

    def __init__(self):
        self.rows, self.wall_ms, self.prefixes, self.seed = Rows(), WALL_MS, (), 0
        self.last, self.touched = self.view(), 0

    def view(self):
        self.seed += 1
        return Database(self.keys())

    def keys(self):
        return KeyRows(self.rows, self.wall_ms, VALUE_MAX, self.seed, tuple(self.prefixes))

    def call(self, words):
        self.last = self.view()
        self.rows.allow(10**9, 10**12)
        answer = self.last.call(COMMANDS[words[0].lower().decode()], words)
        self.touched = 10**9 - self.rows.steps_left
        self.rows.keep()
        return answer

    def __call__(self, line, *words):
        """Execute a command and return its answer; `line` is split at blanks, `words` are not."""
        answer = self.call([*line.encode().split(), *words])
        return f"-{answer}" if isinstance(answer, Problem) else answer

    def dump(self):
        return dict(self.rows.scan(b"", b"\xff"))
