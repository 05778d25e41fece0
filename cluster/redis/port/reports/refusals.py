"""Counts and logs all that Redis would have done and a node does not.

Many programs hide such errors, and go on without their queue or rate limit.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.core.telemetry.metrics import OTHER
from cluster.redis.core.commands.answers import Answer, ErrorCause, Problem, WrittenError
from cluster.redis.core.commands.table import COMMANDS, SCRIPT, kind_of
from cluster.redis.core.refused_commands import (
    ADVICE,
    ERROR_CHARS_MAX,
    RefusalReason,
    RefusedCommand,
    lost_writes,
    refusal_of,
)
from cluster.redis.port.client import RespClient
from cluster.services.node_context import NodeContext

UNKNOWN_NAMES_MAX: Final = 50
"""Further unknown commands are counted as `OTHER`."""
LOGGED_CHARS_MAX: Final = 200
"""How much of an error the log shows."""


class RefusalLog:
    """The refused commands of one node."""

    def __init__(self, node: NodeContext) -> None:
        self._node: Final = node
        self._lines: Final = LogThrottle()
        self._unknown_names: Final = set[str]()
        self._counts: Final = node.registry.counter(
            "hypercache_dist_resp_refused_total",
            "Redis commands that were refused or ignored, although Redis would have executed them.",
            ("command", "reason"),
        )
        self._times: Final = node.registry.gauge(
            "hypercache_dist_resp_refused_timestamp_seconds",
            "Unix time at which this Redis command was last refused.",
            ("command", "reason"),
        )

    def note(self, client: RespClient, words: Sequence[bytes], answer: Answer) -> None:
        """Look at the answer to a command. Clients that have not authenticated do not count.

        For a command that is accepted and ignored, pass a `Problem` that says so.
        """
        if not isinstance(answer, Problem) or client.principal is None:
            return
        if refusal := refusal_of(words, answer):
            self._record(refusal, answer, _sender_of(client), client.remote)

    def note_dropped(self, client: RespClient, commands: Iterable[Sequence[bytes]]) -> None:
        """Count the writes among commands that are not executed, since their client has left."""
        if client.principal is not None:
            self._record_lost(commands, _sender_of(client), client.remote)

    def note_unopened(self, remote: str, commands: Iterable[Sequence[bytes]]) -> None:
        """Count the lost writes of a client that left before the node opened its connection."""
        self._record_lost(commands, remote, remote)

    def _record_lost(self, commands: Iterable[Sequence[bytes]], sender: str, peer: str) -> None:
        for name, count in Counter(lost_writes(commands)).items():
            refusal = RefusedCommand(RefusalReason.CLIENT_LEFT, name)
            self._record(refusal, "", sender, peer, count)

    def note_written(
        self, client: RespClient, commands: Iterable[Sequence[bytes]], answers: Iterable[bytes]
    ) -> None:
        """Call `note` for each error among encoded answers. The last commands may lack answers."""
        for words, answer in zip(commands, answers, strict=False):
            if answer[:1] == b"-":
                text = answer[1:ERROR_CHARS_MAX].decode("latin-1").rstrip()
                self.note(client, words, Problem(text, cause=_cause_of(words, answer)))

    def note_in_script(self, refusal: RefusedCommand, error: str, script_name: str) -> None:
        """Count a refusal that a script has met at this node, whether or not it has caught it."""
        self._record(refusal, error, f"the script {script_name}", "")

    def _record(
        self, refusal: RefusedCommand, error: str, sender: str, peer: str, count: int = 1
    ) -> None:
        name, reason = self._label_of(refusal.name), refusal.reason
        environment = self._node.environment
        self._counts.labels(name, reason).add(count)
        self._times.labels(name, reason).set(environment.machine_ms() / 1000)
        repeats = self._lines.suffix(f"{name} {reason}", environment.now())
        if repeats is None:
            return
        if reason is RefusalReason.UNSUPPORTED:
            detail = repr(error[:LOGGED_CHARS_MAX])
        else:
            detail = f"raise {refusal.option} on all nodes" if refusal.option else ADVICE[reason]
        text = f"resp: a command was refused ({reason}): {name.upper()} of {sender}; {detail}"
        self._node.log("warning", text + repeats, peer=peer)

    def _label_of(self, name: str) -> str:
        if name in COMMANDS:
            return name
        if len(self._unknown_names) < UNKNOWN_NAMES_MAX:
            self._unknown_names.add(name)
        return name if name in self._unknown_names else OTHER


def _cause_of(words: Sequence[bytes], error: bytes) -> ErrorCause:
    """Return the cause of a written error. Stored outcomes may name none."""
    if isinstance(error, WrittenError):
        return error.cause
    return ErrorCause.SCRIPT if kind_of(words[0].lower()) is SCRIPT else ErrorCause.COMMAND


def _sender_of(client: RespClient) -> str:
    return f"{client.remote} in database {client.selected} of {client.port.flag}"
