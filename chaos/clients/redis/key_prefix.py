"""Keeps a Redis client within the run's key prefix, on nodes that also serve an application."""

from collections.abc import Sequence
from typing import Final

from chaos.errors import NotPossible
from cluster.redis.core.commands.table import COMMANDS, plan_of

_CHANNELS: Final = {
    "publish": slice(1, 2),
    "subscribe": slice(1, None),
    "psubscribe": slice(1, None),
}
_HARMLESS: Final = frozenset((
    "auth", "client setinfo", "discard", "eval", "exec", "multi", "ping", "readonly", "readwrite",
    "reset", "select", "unwatch",
))  # fmt: skip
"""The commands that may be sent without a key. The author of a script confines it."""


class _Word(bytes):
    """Unlike short bytes, two equal ones are never the same object."""


def with_prefix(prefix: str, command: Sequence[str | int]) -> Sequence[str | int]:
    """Return a command with the prefix before each of its keys and channels.

    Raises:
        NotPossible: it could affect other clients, as `FLUSHDB`, `KEYS` and `CONFIG SET` do.
    """
    if not prefix:
        return command
    name = str(command[0]).lower()
    words = [_Word(str(word).encode(errors="surrogateescape")) for word in command]
    named: Sequence[bytes] = ()
    if name in _CHANNELS:
        named = words[_CHANNELS[name]]
    elif name in COMMANDS and COMMANDS[name].takes(len(words)):
        named = plan_of(COMMANDS[name], words).keys
    if not named and _HARMLESS.isdisjoint((name, " ".join(map(str, command[:2])).lower())):
        raise NotPossible(
            f"{command[0]} is not possible with --target: it is not limited to the run's keys"
        )
    places = {*map(id, named)}
    return [f"{prefix}{x}" if id(w) in places else x for x, w in zip(command, words, strict=True)]
