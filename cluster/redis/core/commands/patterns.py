"""Patterns of Redis for names of keys, members and channels."""

from collections.abc import Callable
from typing import Final

from cluster.core.globs import fixed_prefix, matcher
from cluster.redis.core.commands.cell import CommandError

EVENT_CHANNELS: Final = b"__key"
"""How the channels of keyspace events begin. Key prefixes do not restrict subscriptions to these,
but each of their messages."""
PATTERN_BYTES_MAX: Final = 1024
"""Longest pattern: the work for a text grows with both."""


def glob(pattern: bytes) -> Callable[[bytes], bool]:
    """Return a function that tests whether a key matches a client's pattern.

    Raises:
        CommandError: the pattern is too long.
    """
    if len(pattern) > PATTERN_BYTES_MAX:
        raise CommandError(f"ERR a pattern has at most {PATTERN_BYTES_MAX} bytes here")
    return matcher(pattern)


def may_carry_events(name: bytes, *, is_pattern: bool) -> bool:
    """Whether a subscription to this channel or pattern may bring keyspace events."""
    fixed = fixed_prefix(name) if is_pattern else name
    return fixed.startswith(EVENT_CHANNELS) or (fixed != name and EVENT_CHANNELS.startswith(fixed))
