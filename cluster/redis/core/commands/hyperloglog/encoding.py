"""A sketch as a string. This is the format of Redis, so values can move in both directions.

    "HYLL" | 0: dense, 1: sparse | unused (3) | cached count (8, little-endian) | ranks

The top bit of the cached count says that it is outdated. Dense ranks have 6 bits each, from the
lowest bit of the first byte on. Sparse ranks are runs of equal buckets:

| bits | run |
|---|---|
| `00nnnnnn` | n + 1 empty buckets |
| `01nnnnnn nnnnnnnn` | the same |
| `1rrrrrnn` | n + 1 buckets of rank r + 1 |
"""

import re
from base64 import b64decode, b64encode
from functools import lru_cache
from string import ascii_lowercase, ascii_uppercase, digits
from typing import Final

from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.hyperloglog.sketch import BUCKETS

NO_SKETCH: Final = "WRONGTYPE Key is not a valid HyperLogLog string value."
DAMAGED: Final = "INVALIDOBJ Corrupted HLL object detected"
SPARSE_BYTES_MAX: Final = 3000
"""A longer string becomes dense, as by default in Redis."""

_DENSE: Final = b"HYLL\0"
_SPARSE: Final = b"HYLL\1"
_HEAD_BYTES: Final = 16
_DENSE_BYTES: Final = _HEAD_BYTES + BUCKETS * 6 // 8
_OUTDATED: Final = 1 << 63
_REST_OF_HEAD: Final = bytes(3) + _OUTDATED.to_bytes(8, "little")

_RANKED: Final = 0x80
_LONG: Final = 0x4000
_SHORT_RUN_MAX: Final = 64
_SPARSE_RANKS: Final = bytes(range(33))
_CODE: Final = re.compile(rb"[\x40-\x7f].|.", re.DOTALL)
_RUN: Final = re.compile(rb"(\0+|(.)\2{0,3})", re.DOTALL)
_CACHED_RUNS: Final = 256

# Base64 cuts bytes into groups of 6 bits, too, but from the highest bit on.
_LETTERS: Final = f"{ascii_uppercase}{ascii_lowercase}{digits}+/".encode()
_TO_RANKS: Final = bytes.maketrans(_LETTERS, bytes(range(64)))
_TO_LETTERS: Final = bytes.maketrans(bytes(range(64)), _LETTERS)


def is_dense(string: bytes) -> bool:
    """Whether a string has dense ranks; raises `CommandError` if it holds no sketch."""
    if string.startswith(_DENSE) and len(string) == _DENSE_BYTES:
        return True
    if string.startswith(_SPARSE) and len(string) >= _HEAD_BYTES:
        return False
    raise CommandError(NO_SKETCH)


def sketch_in(string: bytes) -> bytes:
    """Read a string; raises `CommandError` if it holds no sketch, or a damaged one."""
    ranks = string[_HEAD_BYTES:]
    if is_dense(string):
        return b64encode(ranks[::-1]).translate(_TO_RANKS)[::-1]
    if len(ranks) > 2 * BUCKETS:
        raise CommandError(DAMAGED)
    sketch = bytearray()
    for code in _CODE.findall(ranks):
        sketch += _run_of(code)
        if len(sketch) > BUCKETS:
            break
    if len(sketch) != BUCKETS:
        raise CommandError(DAMAGED)
    return bytes(sketch)


def text_of(sketch: bytes, *, may_be_sparse: bool) -> bytes:
    """Write a sketch, without a cached count."""
    # The sparse encoding has no code for ranks above 32.
    if may_be_sparse and not sketch.translate(None, delete=_SPARSE_RANKS):
        codes = [_code_of(run) for run, _ in _RUN.findall(sketch)]
        string = b"".join([_SPARSE, _REST_OF_HEAD, *codes])
        if len(string) <= SPARSE_BYTES_MAX:
            return string
    return _DENSE + _REST_OF_HEAD + b64decode(sketch[::-1].translate(_TO_LETTERS))[::-1]


@lru_cache(_CACHED_RUNS)
def _run_of(code: bytes) -> bytes:
    """The ranks of the buckets that an opcode of the sparse encoding stands for."""
    number = int.from_bytes(code)
    if number >= _LONG:
        return bytes(number - _LONG + 1)
    if number >= _RANKED:
        rank, length = divmod(number - _RANKED, 4)
        return bytes([rank + 1]) * (length + 1)
    if number >= _SHORT_RUN_MAX:  # the second byte of a long run is missing
        raise CommandError(DAMAGED)
    return bytes(number + 1)


@lru_cache(_CACHED_RUNS)
def _code_of(run: bytes) -> bytes:
    """The opcode of the sparse encoding for a run of buckets with the same rank."""
    rank = run[0]
    if rank:  # the lowest two bits hold the length
        return bytes([_RANKED + ((rank - 1) << 2) + len(run) - 1])
    if len(run) <= _SHORT_RUN_MAX:
        return bytes([len(run) - 1])
    return (_LONG + len(run) - 1).to_bytes(2)
