"""Small values that all other modules use: ids, limits, partitions and levels.

Keys and stamps are plain `bytes`, boot ids and clock readings plain `int`: there are millions of
them, and they are sent between nodes as they are. Keys from outside are checked once, where they
arrive (`check_key`).

This module does not know records (`record`), clocks (`clock`) or owners (`placement`).
"""

import enum
import random
import re
from typing import Final, TypeAlias

import xxhash

NodeId: TypeAlias = str
"""Configured, stable name of a node: 1 to 64 characters of letters, digits, `.`, `_`, `:`, `-`."""

BootId: TypeAlias = int
"""Id of one boot of a node: 48 bits of milliseconds above 16 random bits."""

NO_BOOT: Final = 0
"""Stands for an unknown boot; it is below every boot id."""

JOURNAL_BOOTS_MAX: Final = 400
"""Boots that a journal names: the first one and the latest ones."""

Stamp: TypeAlias = bytes
"""Order of a record among all writes: hybrid clock reading and boot id, 8 bytes big-endian each.
Compared as bytes."""

NO_STAMP: Final = b""
"""Stands for a missing stamp; it is below every stamp and record."""

KEY_BYTES_MAX: Final = 1024
VALUE_BYTES_MAX: Final = 64 << 20
"""The highest `--value-max`, and the limit for records that nodes send each other: a value stays
valid if it was stored under another `--value-max`, before a restart or through another node."""
NODE_ID_CHARS_MAX: Final = 64
VIRTUAL_NODES_MIN: Final = 256
VIRTUAL_NODES_MAX: Final = 65_536
VIRTUAL_NODES_DEFAULT: Final = 1024

MS_PER_S: Final = 1000
BITS_PER_BYTE: Final = 8
PERMILLE: Final = 1000
"""The whole of which constants that end in `_PERMILLE` are parts."""

COUNTER_BITS: Final = 16
"""Low bits of a clock reading that count events within one millisecond."""

WALL_MS_MAX: Final = (1 << 47) - 1
"""Largest wall clock reading in milliseconds that fits a stamp: the year 6429."""

HASH_BITS: Final = 64
_NODE_ID: Final = re.compile(rf"[A-Za-z0-9._:-]{{1,{NODE_ID_CHARS_MAX}}}")

hash_of = xxhash.xxh3_64_intdigest
"""The hash that places keys: 64-bit xxh3 of the key with seed 0. The same on every machine."""

ITEM_BYTES: Final = 32
"""Added to the size of each key and its record, for the other fields of a message. With it, an
encoded message takes at most twice the sum, in every format."""


class CoreError(ValueError):
    """Base class of the core's errors about data from outside. Never raised itself."""


class InvalidKeyError(CoreError):
    """Raised for a key that is not `bytes`, is empty or is too long."""


class InvalidNodeIdError(CoreError):
    """Raised for a node id with characters or a length that are not allowed."""


class Consistency(enum.IntEnum):
    """How many replicas of a key must answer: ONE, QUORUM (a majority) or ALL.

    At level LINEARIZABLE a majority agrees on one order of all operations on the key. The level is
    set per request or for a whole cache.
    """

    ONE = 1
    QUORUM = 2
    ALL = 3
    LINEARIZABLE = 4
    """A majority agrees, by Paxos, on one order of all operations on a key."""

    def needed(self, owners: int) -> int:
        """How many answers this level needs if a key has `owners` owners, reachable or not."""
        if self is Consistency.ONE:
            return 1
        return owners if self is Consistency.ALL else quorum(owners)


Level: TypeAlias = Consistency
"""The short name, for use inside the project. Users and their type checkers see the long one."""


SUCCESSOR_MAX_MS: Final = 10_000
"""How long a coordinator may write a key of level LINEARIZABLE again without a prepare. Without
this limit, a key that is written without a pause would some day have stamps so old that other
owners refuse them."""


def quorum(owners: int) -> int:
    """Smallest number of owners of which any two choices have one in common: floor(n/2) + 1.

    `owners` counts all owners in the ring, not only the reachable ones.
    """
    assert owners >= 1, "a partition has at least one owner"
    return owners // 2 + 1


def check_key(key: bytes) -> bytes:
    """Returns `key` if it may be stored.

    Raises:
        InvalidKeyError: it is not `bytes` of 1 to `KEY_BYTES_MAX` bytes.
    """
    if type(key) is not bytes:
        raise InvalidKeyError(f"a key must be bytes, not {type(key).__name__}")
    if not 0 < len(key) <= KEY_BYTES_MAX:
        raise InvalidKeyError(f"a key has 1 to {KEY_BYTES_MAX} bytes, not {len(key)}")
    return key


def check_node_id(node_id: str) -> NodeId:
    """Returns `node_id` if it may name a node.

    Raises:
        InvalidNodeIdError: it is no `str` of 1 to `NODE_ID_CHARS_MAX` of the allowed characters.
    """
    if type(node_id) is not str or _NODE_ID.fullmatch(node_id) is None:
        raise InvalidNodeIdError(
            f"a node id must have 1 to {NODE_ID_CHARS_MAX} letters, digits, '.', '_', ':' or '-', "
            f"not {node_id!r:.80}"
        )
    return node_id


def new_boot_id(wall_ms: int, rng: random.Random, above: BootId = 0) -> BootId:
    """Makes the id of a boot that starts now.

    Args:
        wall_ms: wall clock, milliseconds since the epoch.
        rng: source of the 16 random bits.
        above: highest boot id known of the same node; the new one is higher even if the wall clock
            was set back in between.

    Raises:
        ValueError: no 64-bit boot id is left above `above`.
    """
    ms = max(wall_ms, (above >> COUNTER_BITS) + 1)
    if not 0 < ms <= WALL_MS_MAX:
        raise ValueError(f"no boot id above {above} at wall clock {wall_ms} ms")
    return ms << COUNTER_BITS | min(rng.getrandbits(COUNTER_BITS), _FENCE - 1)


_FENCE: Final = (1 << COUNTER_BITS) - 1


def fence_above(boot: BootId) -> BootId:
    """Makes a fence: a boot id in which no node runs, and which voids this and all earlier ones."""
    return boot | _FENCE


def is_fence(boot: BootId) -> bool:
    """Whether a boot id is a fence; see `fence_above`."""
    return boot & _FENCE == _FENCE


def partition_shift(partitions: int) -> int:
    """Number of low hash bits that do not matter for the partition: 64 - log2(partitions).

    Raises:
        ValueError: `partitions` is no power of two from 1 to `VIRTUAL_NODES_MAX`.
    """
    if not 0 < partitions <= VIRTUAL_NODES_MAX or partitions & (partitions - 1):
        raise ValueError(f"partitions: a power of two to {VIRTUAL_NODES_MAX}, not {partitions}")
    return HASH_BITS - (partitions.bit_length() - 1)


def has_bit(bitmap: int, position: int) -> bool:
    """Whether a bitmap, such as a set of partitions, has the bit at this position."""
    return bool(bitmap >> position & 1)


def bytes_for_bits(bits: int) -> int:
    """How many bytes hold this many bits."""
    return (bits + BITS_PER_BYTE - 1) // BITS_PER_BYTE


def partition_of(key: bytes, shift: int) -> int:
    """Partition of a key: the top bits of its hash. `shift` comes from `partition_shift`."""
    return hash_of(key) >> shift
