"""Basic types and constants: ids, limits, stamps and partitions.

Keys and stamps are plain `bytes`, and boot ids and clock readings are plain `int`, because there
are millions of them and they are sent between nodes unchanged. External keys are validated once, on
arrival (`check_key`).

This module does not depend on records (`record`), clocks (`clock`) or owners (`placement`).
"""

import random
import re
from typing import Final, TypeAlias

import xxhash

from cluster.core.values import Consistency

NodeId: TypeAlias = str
"""A node's configured, stable name: 1 to 64 letters, digits, `.`, `_`, `:` or `-`."""

BootId: TypeAlias = int
"""Identifies one boot of a node: a 48-bit time in milliseconds, followed by 16 random bits."""

NO_BOOT: Final = 0
"""Represents an unknown boot. It is lower than every boot id."""

JOURNAL_BOOTS_MAX: Final = 400
"""Maximum number of boots that a journal records. It keeps the first boot and the latest ones."""

Stamp: TypeAlias = bytes
"""Orders a record among all writes: a hybrid clock reading followed by a boot id. Each is 8 bytes,
big-endian, so stamps can be compared as bytes."""

NO_STAMP: Final = b""
"""Represents a missing stamp. It sorts before every stamp and record."""

KEY_BYTES_MAX: Final = 1024
VALUE_BYTES_MAX: Final = 64 << 20
"""The highest `--value-max`, and the limit for records sent between nodes. A value thus stays valid
if it was stored under a different `--value-max`, before a restart or through another node."""
NODE_ID_CHARS_MAX: Final = 64
VIRTUAL_NODES_MIN: Final = 256
VIRTUAL_NODES_MAX: Final = 65_536
VIRTUAL_NODES_DEFAULT: Final = 1024

MS_PER_S: Final = 1000
BITS_PER_BYTE: Final = 8
PERMILLE: Final = 1000
"""The denominator for constants whose names end in `_PERMILLE`."""

COUNTER_BITS: Final = 16
"""Number of low bits in a clock reading that count events within one millisecond."""

WALL_MS_MAX: Final = (1 << 47) - 1
"""Largest wall clock reading in milliseconds that fits a stamp: the year 6429."""

HASH_BITS: Final = 64
_NODE_ID: Final = re.compile(rf"[A-Za-z0-9._:-]{{1,{NODE_ID_CHARS_MAX}}}")

hash_of = xxhash.xxh3_64_intdigest
"""The hash that assigns keys to partitions: 64-bit xxh3 with seed 0, identical on every machine."""

ITEM_BYTES: Final = 32
"""Estimated overhead of each key and record in a message. In every wire format, the encoded message
is at most twice the size of its keys, its records and this overhead."""


class CoreError(ValueError):
    """Base class for errors about invalid external data."""


class InvalidKeyError(CoreError):
    """Raised for a key that is not `bytes`, is empty or is too long."""


class InvalidNodeIdError(CoreError):
    """Raised for a node id with invalid characters or an invalid length."""


Level: TypeAlias = Consistency
"""Short alias for internal use. Users and their type checkers see `Consistency`."""


SUCCESSOR_MAX_MS: Final = 10_000
"""How long a coordinator may keep writing a LINEARIZABLE key without a new prepare. Without this
limit, the stamps of a continuously written key would become so old that other owners refuse them.
"""


def check_key(key: bytes) -> bytes:
    """Validate and return a key.

    Raises:
        InvalidKeyError: the key is not `bytes`, is empty or is longer than `KEY_BYTES_MAX`.
    """
    if type(key) is not bytes:
        raise InvalidKeyError(f"a key must be bytes, not {type(key).__name__}")
    if not 0 < len(key) <= KEY_BYTES_MAX:
        raise InvalidKeyError(bad_key_length(len(key)))
    return key


def bad_key_length(size: int) -> str:
    """Return the error message for a key that is empty or too long."""
    too_long = f"key is too long: {size:,} bytes (maximum {KEY_BYTES_MAX:,})"
    return too_long if size else "key is empty"


def check_node_id(node_id: str) -> NodeId:
    """Validate and return a node id.

    Raises:
        InvalidNodeIdError: the id is not a `str` of 1 to `NODE_ID_CHARS_MAX` allowed characters.
    """
    if type(node_id) is not str or _NODE_ID.fullmatch(node_id) is None:
        raise InvalidNodeIdError(
            f"a node id must have 1 to {NODE_ID_CHARS_MAX} letters, digits, '.', '_', ':' or '-', "
            f"not {node_id!r:.80}"
        )
    return node_id


def new_boot_id(wall_ms: int, rng: random.Random, above: BootId = 0) -> BootId:
    """Return the id for a boot that starts now.

    Args:
        wall_ms: wall clock, in milliseconds since the epoch.
        rng: source of the 16 random bits.
        above: the node's highest known boot id. The new id is higher, even if the wall clock was
            set back in between.

    Raises:
        ValueError: no 64-bit boot id is left above `above`.
    """
    ms = max(wall_ms, (above >> COUNTER_BITS) + 1)
    if not 0 < ms <= WALL_MS_MAX:
        raise ValueError(f"no boot id above {above} at wall clock {wall_ms} ms")
    return ms << COUNTER_BITS | min(rng.getrandbits(COUNTER_BITS), _FENCE - 1)


_FENCE: Final = (1 << COUNTER_BITS) - 1


def fence_above(boot: BootId) -> BootId:
    """Return a fence: a boot id that no node uses, which invalidates `boot` and earlier boots."""
    return boot | _FENCE


def is_fence(boot: BootId) -> bool:
    """Return whether a boot id is a fence; see `fence_above`."""
    return boot & _FENCE == _FENCE


def partition_shift(partitions: int) -> int:
    """Return how far to shift a hash right to get its partition: 64 - log2(partitions).

    Raises:
        ValueError: `partitions` is not a power of two between 1 and `VIRTUAL_NODES_MAX`.
    """
    if not 0 < partitions <= VIRTUAL_NODES_MAX or partitions & (partitions - 1):
        raise ValueError(f"partitions: a power of two to {VIRTUAL_NODES_MAX}, not {partitions}")
    return HASH_BITS - (partitions.bit_length() - 1)


def has_bit(bitmap: int, position: int) -> bool:
    """Return whether a bit is set in a bitmap, such as a set of partitions."""
    return bool(bitmap >> position & 1)


def bytes_for_bits(bits: int) -> int:
    """Return the number of bytes needed to store `bits` bits."""
    return (bits + BITS_PER_BYTE - 1) // BITS_PER_BYTE


def partition_of(key: bytes, shift: int) -> int:
    """Return a key's partition: the top bits of its hash. `shift` comes from `partition_shift`."""
    return hash_of(key) >> shift
