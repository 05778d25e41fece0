"""The queries and actions of a repair session, and the validation of replies.

A query is either a request with its replies, or a repair with its result. A session uses a reply
only after `check_answer` has verified that its lengths and numbers match the request.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.anti_entropy.differences import (
    DifferingKey,
    is_version,
)
from cluster.core.messages.digests import (
    ITEMS_MAX,
    KEY_LEVEL,
    RECORDS_MAX,
    ROOT_LEVEL,
    Answer,
    Compared,
    DigestReply,
    DigestRequest,
    Question,
    RecordsReply,
    RecordsRequest,
)
from cluster.core.storage.merkle import DIGEST_BYTES, FAN_OUT, LEAF_BITS, LEAVES
from cluster.core.types import CoreError, bytes_for_bits, hash_of

LEAF_PARTITIONS_MAX: Final = 8
"""Maximum partitions per request for pairs or records. The responder scans each one in full."""


class InvalidAnswerError(CoreError):
    """Raised for a reply that does not match its request."""


class OtherRingError(CoreError):
    """Raised if the ring has changed since a comparison's results were obtained."""


@attrs.frozen
class AskOwn:
    """Send a request to the local replicator, and pass the reply to `RepairSession.on_own`."""

    request: Question


@attrs.frozen
class AskPeer:
    """Send a request to the peer, and pass the reply to `RepairSession.on_peer`."""

    request: Question


@attrs.frozen
class MergeHere:
    """Merge the peer's records into the local replica, then call `RepairSession.on_merged`."""

    exchange_id: int
    keys: list[bytes]
    records: list[bytes]


@attrs.frozen
class PushThere:
    """Push this node's records of these keys to the peer, then call `RepairSession.on_pushed`."""

    exchange_id: int
    keys: list[bytes]


Action: TypeAlias = AskOwn | AskPeer | MergeHere | PushThere


@attrs.define
class DigestQuery:
    """A `repair` action, or a `request` that goes to the peer, the local replicator or both."""

    exchange_id: int
    request: Question | None = None
    ask_own: bool = False
    ask_peer: bool = False
    repair: MergeHere | PushThere | None = None
    own: Answer | None = None
    theirs: Answer | None = None
    is_done: bool = False

    def actions(self) -> list[Action]:
        """Return this query's actions. The peer is asked first, since its reply takes longer."""
        wanted: list[Action] = []
        if self.request is not None and self.ask_peer:
            wanted.append(AskPeer(self.request))
        if self.request is not None and self.ask_own:
            wanted.append(AskOwn(self.request))
        if self.repair is not None:
            wanted.append(self.repair)
        return wanted

    @property
    def done(self) -> bool:
        """Whether all replies have arrived, or the repair has ended."""
        if self.repair is not None:
            return self.is_done
        if self.ask_own and self.own is None:
            return False
        return not (self.ask_peer and self.theirs is None)


@attrs.frozen
class Geometry:
    """The partitions that two nodes share, and how keys map to partitions."""

    shared: Sequence[int]
    shift: int
    """The number of bits by which to shift a key's hash right to get its partition."""
    ring: int | None = None
    """Digest of the ring in which the partitions are shared."""


def chunks_of(level: int, items: Sequence[int]) -> list[list[int]]:
    """Split items of level 1 or 2 into chunks that each fit one request."""
    size = ITEMS_MAX[level]
    return [list(items[at : at + size]) for at in range(0, len(items), size)]


def leaf_chunks(leaves: Iterable[int]) -> Iterator[list[int]]:
    """Split leaves, grouped by partition, into chunks that each fit one request."""
    return _chunks(leaves, lambda leaf: leaf // LEAVES, ITEMS_MAX[KEY_LEVEL])


def hash_chunks(
    key_hashes: Iterable[int], apart: Mapping[int, DifferingKey]
) -> Iterator[list[int]]:
    """Split key hashes, grouped by partition, into chunks that each fit one request."""
    return _chunks(key_hashes, lambda key_hash: apart[key_hash].leaf // LEAVES, RECORDS_MAX)


def _chunks(
    items: Iterable[int], partition_of: Callable[[int], int], most: int
) -> Iterator[list[int]]:
    """Yield chunks of at most `most` items, in at most `LEAF_PARTITIONS_MAX` partitions each."""
    chunk: list[int] = []
    partitions: set[int] = set()
    for item in items:
        partitions.add(partition_of(item))
        if len(chunk) >= most or len(partitions) > LEAF_PARTITIONS_MAX:
            yield chunk
            chunk = []
            partitions = {partition_of(item)}
        chunk.append(item)
    if chunk:
        yield chunk


def check_answer(question: Question, answer: Answer, geometry: Geometry) -> None:
    """Check that a reply matches its request.

    Raises:
        InvalidAnswerError: the reply does not match. The message says why.
    """
    if isinstance(question, DigestRequest) and isinstance(answer, DigestReply):
        _check_digests(question, answer, geometry)
    elif isinstance(question, RecordsRequest) and isinstance(answer, RecordsReply):
        _check_records(question, answer)
    else:
        raise InvalidAnswerError(f"{type(answer).__name__} answers no {type(question).__name__}")


def _check_digests(question: DigestRequest, answer: DigestReply, geometry: Geometry) -> None:
    level, items = question.level, answer.items
    if answer.level != level:
        raise InvalidAnswerError(f"level {answer.level} was answered, not {level}")
    if level == ROOT_LEVEL:
        _check_roots(answer, geometry)
        return
    if not items or items != question.items[: len(items)]:
        raise InvalidAnswerError("the items answered are not the first of those asked for")
    if level != KEY_LEVEL:  # the key level has pairs instead of sums
        if len(answer.sums) != DIGEST_BYTES * FAN_OUT * len(items):
            raise InvalidAnswerError(f"{len(answer.sums)} bytes of sums for {len(items)} items")
        return
    if len(answer.counts) != len(items) or min(answer.counts) < 0:
        raise InvalidAnswerError("there is not one count for each item")
    if sum(answer.counts) != len(answer.pairs):
        raise InvalidAnswerError(f"{len(answer.pairs)} pairs, not {sum(answer.counts)}")
    _check_pairs(answer, geometry.shift - LEAF_BITS)


def _check_roots(answer: DigestReply, geometry: Geometry) -> None:
    if answer.items or len(answer.sums) not in {0, DIGEST_BYTES * len(geometry.shared)}:
        raise InvalidAnswerError(f"{len(answer.sums)} bytes for {len(geometry.shared)} roots")
    if len(answer.warming) > bytes_for_bits(len(geometry.shared)):
        raise InvalidAnswerError("more partitions are recovering than are shared")


def _check_pairs(answer: DigestReply, leaf_shift: int) -> None:
    at = 0
    for item, count in zip(answer.items, answer.counts, strict=True):
        for key_hash, version in answer.pairs[at : at + count]:
            if key_hash >> leaf_shift != item or not is_version(version):
                raise InvalidAnswerError(f"a pair that does not belong to leaf {item}")
        at += count


def _check_records(question: RecordsRequest, answer: RecordsReply) -> None:
    covered, keys = answer.covered, answer.keys
    if not 0 < covered <= len(question.key_hashes) or len(keys) != len(answer.records):
        raise InvalidAnswerError(
            f"{len(keys)} keys, {len(answer.records)} records, {covered} covered"
        )
    asked = frozenset(question.key_hashes[:covered])
    hashes = [hash_of(key) for key in keys]
    if any(each not in asked for each in hashes):
        raise InvalidAnswerError("a record that was not asked for")


def is_plausible(told: Compared, shared: frozenset[int], wall_ms: int, offset_max_ms: int) -> bool:
    """Return whether a peer's report of a comparison is plausible.

    The report may name only shared partitions. Its time must not be more than `offset_max_ms` ahead
    of this node's clock.

    Args:
        told: the peer's report.
        shared: partitions that this node and the peer own.
        wall_ms: this node's wall clock.
        offset_max_ms: how far the peer's clock may be ahead.
    """
    if told.at_ms > wall_ms + offset_max_ms:
        return False
    leaves = [*told.except_leaves, *told.lacking_leaves]
    return shared.issuperset(told.partitions) and shared.issuperset(
        leaf // LEAVES for leaf in leaves
    )
