"""The names that channels have within and between nodes.

Shard channels (SPUBLISH, SSUBSCRIBE) have a namespace of their own, and patterns do not match them.
In all else they are ordinary channels, whose **full name** begins with `SHARD_MARK`.
"""

from typing import Final

from cluster.redis.core.commands.cell import CommandError

SHARD_MARK: Final = b"\0shard channel\0"
"""It is a constant of the protocol. As a pattern, it matches only itself."""


def full_name(name: bytes, *, is_sharded: bool) -> bytes:
    """Return the full name of a client's channel, or of its pattern.

    Raises:
        CommandError: the name of an ordinary channel begins with the mark.
    """
    if is_sharded:
        return SHARD_MARK + name
    if is_shard(name):
        raise CommandError(f"ERR channel names must not begin with {SHARD_MARK!r} here")
    return name


def is_shard(name: bytes) -> bool:
    """Whether a full name is that of a shard channel."""
    return name.startswith(SHARD_MARK)


def client_name(name: bytes) -> bytes:
    """Return the name that clients know a channel by, given its full name."""
    return name.removeprefix(SHARD_MARK)
