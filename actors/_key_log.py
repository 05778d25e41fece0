"""Writes key records, which say what happened to which keys, for `python -m actors --key`.

The records go only to trace files, not to the ring buffer, so no route or log line can reveal them.

A record of the kind `key` uses its fields as follows:

* `type` is the event, followed by `: ` and its outcome if that is known, as in `set: ok`.
* `actor` is the client or peer that caused the event; empty if another record names it.
* `outcome` lists the keys, separated by spaces, so that a large batch needs few records.
* `message_id` and `cause_id` are the two halves of the version, or 0.
* `incarnation` is the `KeyEffect`, and `queue_len` the remaining TTL in milliseconds, or 0.
"""

import enum
import itertools
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from actors._fields import KEY_KIND, Record, sampled

RECORD_CHARS: Final = 1000
"""A new record starts once the keys in the current one reach this many characters."""
TRACED_KEY_BYTES_MAX: Final = 2048
"""Longer keys are truncated, so that readers accept every record."""
OUTCOME_SEPARATOR: Final = ": "


class KeyEffect(enum.IntEnum):
    """What a read found or a write did. The numbers are part of the file format."""

    NONE = 0
    HIT = 1
    MISS = 2
    MISS_DELETED = 3
    MISS_EXPIRED = 4
    MISS_EXPIRED_OR_EVICTED = 5
    STORED = 6
    DELETED = 7
    EXPIRED = 8
    EVICTED = 9
    FLUSHED = 10
    FLUSHED_PREFIX = 11
    """The record names prefixes instead of keys, and is written regardless of sampling."""
    UNCERTAIN = 12
    """A write failed, but may have taken effect."""


def key_text(key: bytes) -> str:
    """Return a key's first `TRACED_KEY_BYTES_MAX` bytes as unambiguous text without spaces."""
    escaped = key[:TRACED_KEY_BYTES_MAX].replace(b"\\", rb"\x5c").replace(b" ", rb"\x20")
    return escaped.decode(errors="backslashreplace")


class KeyLog:
    """Writes the key records of one node, for a `share` of the trace ids."""

    def __init__(
        self,
        sink: Callable[[Record], None],
        next_seq: Callable[[], int],
        clock: Callable[[], float],
        share: float,
    ) -> None:
        self._sink: Final = sink
        self._next_seq: Final = next_seq
        self.clock = clock
        self._share: Final = share
        self._numbers: Final = itertools.count(1)
        """Numbers the events that have no trace id, so that they can be sampled too."""

    def skips(self, chain: int) -> bool:
        """Whether a trace id is outside the sample, so that its keys need not be collected."""
        return not sampled(chain, self._share)

    def add(
        self, event: str, keys: Iterable[bytes], *,
        chain: int = 0, by: str = "", outcome: str = "", version: bytes = b"", ago: float = 0.0,
        effect: KeyEffect = KeyEffect.NONE, ttl_ms: int = 0,
    ) -> None:  # fmt: skip
        """Record an event that happened `ago` seconds ago. `version` is empty or 16 bytes long."""
        if self.skips(chain or next(self._numbers)) and effect is not KeyEffect.FLUSHED_PREFIX:
            return
        name = f"{event}{OUTCOME_SEPARATOR}{outcome}" if outcome else event
        high, low = divmod(int.from_bytes(version), 1 << 64)
        for texts in _in_records(keys):
            self._sink((
                self._next_seq(), self.clock(), KEY_KIND, by, effect.value, high, low, chain,
                name, ttl_ms, ago, 0.0, " ".join(texts), len(texts),
            ))  # fmt: skip


def _in_records(keys: Iterable[bytes]) -> Iterator[list[str]]:
    texts = []
    chars = 0
    for text in map(key_text, keys):
        texts.append(text)
        chars += len(text) + 1
        if chars >= RECORD_CHARS:
            yield texts
            texts = []
            chars = 0
    if texts:
        yield texts
