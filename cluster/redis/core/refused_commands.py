"""Tells whether an error is a refusal, why, and what an operator has to change.

A **refusal** is an error for something that Redis would have done. Every error counts as one,
unless Redis has it too (`redis_errors`), a script has raised it, or it reports an outage. So a new
refusal needs no mark. Its `ErrorCause` chooses the reason and the advice; without one of its own it
is `UNSUPPORTED`.

A write that is dropped because its client has left is a refusal, too, although no client sees an
error for it.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from typing import Final

import attrs

from cluster.core.messages.operations import Effect
from cluster.core.telemetry.metrics import OTHER
from cluster.redis.core.commands.answers import LIMIT_OPTIONS, ErrorCause, Problem
from cluster.redis.core.commands.calls import DISCARDED
from cluster.redis.core.commands.cell import NEWER_OPTION
from cluster.redis.core.commands.table import COMMANDS, Trait, words_with
from cluster.redis.core.redis_errors import is_error_of_redis


class RefusalReason(StrEnum):
    """Why a command is refused; each reason has its own advice."""

    WRONG_DATABASE = "wrong_database"
    NO_SUCH_DATABASE = "no_such_database"
    TOO_LARGE = "too_large"
    UNKNOWN = "unknown"
    CLIENT_LEFT = "client_left"
    """It was delayed, and its client had closed the connection meanwhile."""
    UNSUPPORTED = "unsupported"
    """Any other refusal, such as that of an option or for a fixed limit."""


ADVICE: Final = {
    RefusalReason.WRONG_DATABASE: "the program needs an ordered database: start the nodes with "
    "--resp-ordered and give it that address (docs/redis.md#which-address)",
    RefusalReason.NO_SUCH_DATABASE: "correct the database in the program's URL: the port of "
    "--resp-ordered has 0 to 15, and that of --resp 0 to 31",
    RefusalReason.TOO_LARGE: "on all nodes, raise the limit that their log names; for large "
    "values, --value-max 16MiB is enough by itself",
    RefusalReason.UNKNOWN: "turn off the feature of the program that needs the command, or keep a "
    "Redis for it (docs/reference/redis.md#all-commands)",
    RefusalReason.CLIENT_LEFT: "writes that wait are dropped once their client has left: let the "
    "program read its answers before it closes the connection, and give it a longer timeout; "
    "`hypercache slow-requests` shows the commands that have made others wait",
    RefusalReason.UNSUPPORTED: "the log says what is missing: if a leader does not know the "
    "command, finish the upgrade; otherwise turn off the feature of the program that needs it, or "
    "keep a Redis for it (docs/reference/redis.md#refused-commands)",
}
ERROR_CHARS_MAX: Final = 1024
"""How much of an error is looked at. A script can return errors of any length."""

_REASONS: Final = {
    ErrorCause.COMMAND: RefusalReason.UNSUPPORTED,
    ErrorCause.UNKNOWN_COMMAND: RefusalReason.UNKNOWN,
    ErrorCause.UNKNOWN_SUBCOMMAND: RefusalReason.UNKNOWN,
    ErrorCause.NEEDS_ORDER: RefusalReason.WRONG_DATABASE,
    ErrorCause.NO_SUCH_DATABASE: RefusalReason.NO_SUCH_DATABASE,
    **dict.fromkeys(LIMIT_OPTIONS, RefusalReason.TOO_LARGE),
}
"""Errors with other causes are no refusals. Outages have their own metrics and checks."""
_NAME: Final = re.compile(r"[a-z][a-z._-]{1,23}(\|[a-z][a-z0-9_-]{0,22})?")
_NEWER_OPTION: Final = re.compile(NEWER_OPTION.format(r"(\w+)"))
_WITH_SUBCOMMANDS: Final = words_with(Trait.SUBCOMMANDS)
_PROBES: Final = frozenset(
    ("client|capa", "client|maint_notifications", "cluster", "latency", "module")
)
"""Libraries and monitors try these by themselves, and go on without them."""


@attrs.frozen
class RefusedCommand:
    """One refusal.

    Attributes:
        reason: chooses the advice.
        name: of the command, with its subcommand or refused option; `OTHER` for a word that does
            not look like one, and may be a secret.
        option: that sets the limit which it has met; empty if there is none.
    """

    reason: RefusalReason
    name: str
    option: str = ""


def refusal_of(words: Sequence[bytes], error: Problem) -> RefusedCommand | None:
    """Return the refusal that the error of a command is; None if it is none, or is expected."""
    reason = _REASONS.get(error.cause)
    if reason is None or error.effect is Effect.UNKNOWN:
        return None
    has_subcommand = error.cause is ErrorCause.UNKNOWN_SUBCOMMAND
    if reason is RefusalReason.UNSUPPORTED:
        if is_error_of_redis(error[:ERROR_CHARS_MAX].removeprefix(DISCARDED)):
            return None
        has_subcommand = words[0].lower() in _WITH_SUBCOMMANDS
    named = words[:2] if has_subcommand else words[:1]
    if newer := _NEWER_OPTION.match(error):
        named = [words[0], newer[1].encode()]
    name = b"|".join(word[:ERROR_CHARS_MAX] for word in named).lower().decode("latin-1")
    if name in _PROBES:
        return None
    option = LIMIT_OPTIONS.get(error.cause, "")
    return RefusedCommand(reason, name if _NAME.fullmatch(name) else OTHER, option)


def lost_writes(commands: Iterable[Sequence[bytes]]) -> Iterator[str]:
    """Yield the names of those dropped commands that would have had an effect in Redis.

    A read has none without its client, nor has a pop that blocks, or a transaction without EXEC.
    """
    queued: list[str] | None = None
    for words in commands:
        command = COMMANDS.get(words[0].lower().decode("latin-1"))
        if command is None:
            continue
        if command.name == "multi":
            queued = queued or []
        elif command.name == "exec":
            yield from queued or ()
            queued = None
        elif command.name in ("discard", "reset"):
            queued = None
        elif command.name == "quit":
            return
        elif not (command.is_write or Trait.PUBLISHES in command.traits):
            continue
        elif queued is not None:
            queued.append(command.name)
        elif "blocking" not in command.flags:
            yield command.name
