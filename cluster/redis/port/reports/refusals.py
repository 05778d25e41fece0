"""Counts and logs the commands that a wrong choice of address or limits makes a node refuse.

Many programs hide such errors, and go on without their queue or rate limit.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from cluster.core.telemetry.metrics import OTHER
from cluster.net.throttled_log import ThrottledLog
from cluster.redis.core.commands.answers import Answer, Problem
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.refused_commands import ADVICE, ERROR_CHARS_MAX, refusal_of
from cluster.redis.port.client import RespClient
from cluster.services.node_context import NodeContext

UNKNOWN_NAMES_MAX: Final = 50
"""Further unknown commands are counted as `OTHER`."""


class RefusalLog:
    """The refused commands of one node."""

    def __init__(self, node: NodeContext) -> None:
        self._wall_ms: Final = node.environment.machine_ms
        self._log: Final = ThrottledLog()
        self._unknown_names: Final = set[str]()
        self._counts: Final = node.registry.counter(
            "hypercache_dist_resp_refused_total",
            "Redis commands that were refused as unknown, too large or in the wrong database.",
            ("command", "reason"),
        )
        self._times: Final = node.registry.gauge(
            "hypercache_dist_resp_refused_timestamp_seconds",
            "When such a Redis command was last refused, in seconds since the epoch.",
            ("command", "reason"),
        )

    def note(self, client: RespClient, words: Sequence[bytes], answer: Answer) -> None:
        """Look at the answer to a command. Clients that have not authenticated do not count."""
        if not isinstance(answer, Problem) or client.principal is None:
            return
        refusal = refusal_of(words, answer)
        if refusal is None:
            return
        reason, name, option = refusal
        name = self._label_of(name)
        self._counts.labels(name, reason).add()
        self._times.labels(name, reason).set(self._wall_ms() / 1000)
        advice = f"raise {option} on all nodes" if option else ADVICE[reason]
        text = (
            f"resp: a command was refused ({reason}): {name.upper()} of {client.remote} in "
            f"database {client.selected} of {client.port.flag}; {advice}"
        )
        self._log.say(f"{name} {reason}", text, peer=client.remote)

    def note_written(
        self, client: RespClient, commands: Iterable[Sequence[bytes]], answers: Iterable[bytes]
    ) -> None:
        """Do the same for the written answers to the first of some commands."""
        for words, answer in zip(commands, answers, strict=False):
            if answer[:1] == b"-":
                self.note(client, words, Problem(answer[1:ERROR_CHARS_MAX].decode("latin-1")))

    def _label_of(self, name: str) -> str:
        if name in COMMANDS:
            return name
        if len(self._unknown_names) < UNKNOWN_NAMES_MAX:
            self._unknown_names.add(name)
        return name if name in self._unknown_names else OTHER
