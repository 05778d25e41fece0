"""The states in which Redis refuses commands, and its errors in each. They follow Redis 7."""

import enum
from collections.abc import Sequence
from typing import Final

from cluster.redis.core.commands.answers import ErrorCause, Problem
from cluster.redis.core.commands.table import SCRIPT, RedisCommand, kind_of

_GROUPS_WHILE_LOADING: Final = ("connection", "pubsub", "server", "transactions")
_NEED_DATA: Final = ("dbsize", "flushall", "flushdb", "memory", "ping")
"""The commands of these groups that Redis refuses while it loads."""


class RefusingState(enum.Enum):
    """A state with its error, in the order in which Redis checks them."""

    OOM = "OOM command not allowed when used memory > 'maxmemory'."
    READONLY = "READONLY You can't write against a read only replica."
    LOADING = "LOADING Redis is loading the dataset in memory"

    @property
    def error(self) -> Problem:
        """The reply. Its cause tells the port that the command itself is supported."""
        return Problem(self.value, cause=ErrorCause.CLUSTER)

    def applies_to(self, command: RedisCommand, words: Sequence[bytes], *, is_queued: bool) -> bool:
        """Whether a command is refused. A script starts, and is refused when it writes."""
        if self is RefusingState.LOADING:
            return command.group not in _GROUPS_WHILE_LOADING or command.name in _NEED_DATA
        if self is RefusingState.READONLY:
            return command.is_write and kind_of(command.word) is not SCRIPT
        if command.name == "xgroup":
            return is_queued or words[1].lower() in (b"create", b"createconsumer")
        return is_queued or "denyoom" in command.flags
