"""The steps of a repair session, as a generator that decides what to request next.

Differences are located with the Merkle trees of both nodes, as in Dynamo (DeCandia et al., SOSP
2007, section 4.7). Here the trees have a fixed shape, and every write updates them. The levels are:

    level 0  the sum of the roots of all shared partitions; if it differs, every root
    level 1  16 sums for each partition that differs
    level 2  16 leaf sums for each level 1 sum that differs
    level 3  (key hash, version) of each record in a leaf that differs

The comparison then pauses for longer than a write takes, and repeats level 3. A key is repaired if
one node still lacks the newest version seen in the first pass (see `differences`). Records that are
newer at the peer are pulled, and those that are newer here are pushed. Work beyond `Limits` is left
to the next session.

The generator yields either a pause in seconds or a list of queries. `repair_session` sends the
queries, validates the replies, and passes the completed queries back to the generator.

Pauses of 0 s split the processing into slices, so that other tasks can run. One slice covers
`PAIRS_AT_ONCE` pairs plus those of one more leaf, or the sums in `DIGESTS_AT_ONCE` replies.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from itertools import islice
from typing import Final, TypeAlias

import attrs

from cluster.core.anti_entropy.differences import (
    DifferencesFound,
    DifferingKey,
    Pairs,
    PurgeAges,
    compare_pairs,
    differing,
    still_behind,
)
from cluster.core.anti_entropy.digest_queries import (
    DigestQuery,
    Geometry,
    MergeHere,
    PushThere,
    chunks_of,
    hash_chunks,
    leaf_chunks,
)
from cluster.core.messages.digests import (
    INNER_LEVEL,
    KEY_LEVEL,
    LEAF_LEVEL,
    ROOT_LEVEL,
    Answer,
    DigestReply,
    DigestRequest,
    Question,
    RecordsReply,
    RecordsRequest,
)
from cluster.core.owners.voting_replicas import bits_of
from cluster.core.progress import transfer_time_s
from cluster.core.storage.merkle import DIGEST_BYTES, FAN_OUT, LEAVES, root_sum, unpacked
from cluster.core.types import hash_of

SECOND_PASS_S: Final = 1.0
"""Pause between the two passes. It is longer than a write takes, including one resend."""
RECORDS_AT_ONCE: Final = 4
"""Maximum number of concurrent record requests, which limits the memory for their replies."""
DIGESTS_AT_ONCE: Final = 4
"""Maximum number of concurrent digest requests. Their replies hold up to 8,192 sums in total, which
take 0.5 ms to compare."""
PAIRS_AT_ONCE: Final = 250
"""Number of (key hash, version) pairs per slice. A differing pair takes 2 to 3 microseconds."""
_END_OF_SLICE: Final = 0.0
"""A pause of 0 s, which only ends the slice."""

COMPARED: Final = frozenset({"clean", "settled", "repaired", "partial", "full"})
"""Outcomes of comparisons that were completed."""

Step: TypeAlias = list[DigestQuery] | float
_Answered: TypeAlias = list[DigestQuery]
_Flow: TypeAlias = Generator[Step, _Answered]


@attrs.frozen
class Limits:
    """Limits on the work of one session. The next session handles the rest."""

    partitions: int = 1024
    leaves: int = 4096
    keys: int = 20_000
    bytes: int = 16 << 20


@attrs.define
class SessionResult:
    """The result of a session.

    Attributes:
        outcome: `clean` (no differences), `settled` (the differences needed no repair), `repaired`
            (all were repaired), `partial` (some remain for the next session) or `full` (a node has
            no memory for its missing records). A session that ends early is `refused`, `invalid`,
            `timeout`, `lost`, `restarted` or `stopped`.
        reason: a message that explains an early end or a failed repair.
        at_ms: wall clock before the comparison began.
        equal: partitions whose replicas are equal outside the leaves in `except_leaves`.
        except_leaves: the leaves that differed, each as partition * 256 + leaf.
        lacking_leaves: leaves in which only one node holds a purgeable register record; see
            `retired_register_gc`.
        root: the common root sum. None if a shared partition differs, is recovering or is `hinted`.
        their_interval_ms: the peer's `DigestReply.interval_ms`.
        purges_early: whether both nodes purge tombstones early.
        divergent: number of keys for which either node was stale.
        pulled: number of the peer's records that were new here.
        pushed: number of records that the peer acknowledged.
        bytes_in, bytes_out: approximate size of digests, keys and records.
        refused: number of invalid replies.
    """

    at_ms: int
    outcome: str = ""
    reason: str = ""
    equal: list[int] = attrs.field(factory=list)
    except_leaves: list[int] = attrs.field(factory=list)
    lacking_leaves: list[int] = attrs.field(factory=list)
    root: int | None = None
    their_interval_ms: int = 0
    purges_early: bool = False
    divergent: int = 0
    pulled: int = 0
    pushed: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    refused: int = 0
    took_s: float = 0.0

    @property
    def compared(self) -> bool:
        """Whether the comparison was completed, so that `equal` is valid."""
        return self.outcome in COMPARED


class Comparison:
    """One comparison with one peer; call `run` once."""

    def __init__(
        self,
        result: SessionResult,
        geometry: Geometry,
        new_id: Callable[[], int],
        ages: PurgeAges,
        first: Iterable[int],
        limits: Limits,
    ) -> None:
        """Prepare the comparison.

        Args:
            result: the result to fill in.
            geometry: the partitions that both nodes own, ascending, and how keys map to them.
            new_id: returns ids that are unique within this node.
            ages: the ages at which records may have been purged.
            first: partitions to repair first if there are too many differences for one session.
            limits: limits of the session.
        """
        self._result: Final = result
        self._geometry: Final = geometry
        self._new_id: Final = new_id
        self._ages = ages
        self._first: Final = frozenset(first)
        self._limits: Final = limits
        self.left_out = False
        """Whether some differences are left to the next session."""
        self.full_here = self.full_there = False
        """Whether this node, or the peer, has no memory for the records that it lacks."""
        self._has_found_differences = False
        self._pairs_in_slice = 0

    @property
    def outcome(self) -> str:
        """The outcome, once `run` has finished."""
        if self.full_here or self.full_there:
            return "full"
        if self.left_out:
            return "partial"
        if self._result.divergent:
            return "repaired"
        return "settled" if self._has_found_differences else "clean"

    def run(self) -> _Flow:
        """Yield the steps of the comparison; see the module docstring."""
        dirty, eligible = yield from self._roots()
        result = self._result
        excluded = frozenset(dirty[self._limits.partitions :])
        dirty = dirty[: self._limits.partitions]
        inners, unexamined = yield from self._compare_sums(INNER_LEVEL, dirty)
        excluded |= frozenset(unexamined)
        leaves, unexamined = yield from self._compare_sums(LEAF_LEVEL, inners)
        excluded |= {inner // FAN_OUT for inner in unexamined}
        first_pass = DifferencesFound(self._limits.keys)
        unexamined = yield from self._differences(leaves, first_pass)
        excluded |= {leaf // LEAVES for leaf in unexamined}
        self.left_out = bool(excluded)
        result.equal = [each for each in eligible if each not in excluded]
        result.except_leaves = sorted(first_pass.leaves)
        result.lacking_leaves = sorted(first_pass.lacking)
        if first_pass.apart:
            self._has_found_differences = True
            yield SECOND_PASS_S
            yield from self._repair(first_pass)

    def _roots(self) -> Generator[Step, _Answered, tuple[list[int], list[int]]]:
        """Compare the roots of all shared partitions.

        Returns:
            Two lists: the partitions that differ, with those in `first` ahead, and the partitions
            that may be reported as equal. The second list omits any partition that either node is
            recovering or lists as `hinted`.
        """
        shared = self._geometry.shared
        request = DigestRequest(self._new_id(), ROOT_LEVEL, items=[])
        (mine,) = yield [self._query(request, peer=False)]
        assert isinstance(mine.own, DigestReply), "validated on arrival"
        own = mine.own.sums or bytes(DIGEST_BYTES * len(shared))
        recovering = set(_bits_of(mine.own.warming))
        roots = unpacked(own)
        # The sum leaves out the roots of recovering partitions.
        root = root_sum([*roots, *(-roots[at] for at in recovering)])
        request = DigestRequest(self._new_id(), ROOT_LEVEL, items=[], root=root)
        (asked,) = yield [self._query(request, own=False)]
        assert isinstance(asked.theirs, DigestReply), "validated on arrival"
        theirs = asked.theirs
        recovering |= set(_bits_of(theirs.warming))
        positions = differing(own, theirs.sums) if theirs.sums else []
        dirty = [shared[at] for at in positions if at not in recovering]
        hinted = {*mine.own.hinted, *theirs.hinted}
        eligible = list(shared)
        if recovering or hinted:
            eligible = [
                each
                for at, each in enumerate(shared)
                if at not in recovering and each not in hinted
            ]
        elif not dirty:
            self._result.root = root
        self._result.their_interval_ms = theirs.interval_ms
        self._ages = self._ages.agreed(peer_purges_early=theirs.purges_early)
        self._result.purges_early = self._ages.purges_early
        # Start at a varying partition. Otherwise, the same differences that need no repair could
        # use up the limits of every session.
        start = hash_of(b"%d" % self._result.at_ms) % max(1, len(dirty))
        rotated = [*dirty[start:], *dirty[:start]]
        return sorted(rotated, key=lambda each: each not in self._first), eligible

    def _compare_sums(
        self, level: int, items: Sequence[int]
    ) -> Generator[Step, _Answered, tuple[list[int], list[int]]]:
        """Compare the sums of the children of `items`, at the given tree level.

        Returns:
            The items of the next level that differ, and the items skipped because of the limit.
        """
        most = self._limits.leaves  # each differing item has at least one differing leaf
        found: list[int] = []
        todo = deque(chunks_of(level, items))
        while todo and len(found) < most:
            rests: list[list[int]] = []
            for query in (yield self._digest_queries(level, todo)):
                own, theirs, answered, rest = _replies_of(query)
                size = DIGEST_BYTES * len(answered) * FAN_OUT
                for at in differing(own.sums[:size], theirs.sums[:size]):
                    item, below = divmod(at, FAN_OUT)
                    found.append(answered[item] * FAN_OUT + below)
                if rest:
                    rests.append(rest)
            todo.extendleft(reversed(rests))
        left = [item for chunk in todo for item in chunk]
        left += [each // FAN_OUT for each in found[most:]]
        return found[:most], left

    def _differences(
        self, leaves: Sequence[int], found: DifferencesFound
    ) -> Generator[Step, _Answered, list[int]]:
        """Compare the versions in these leaves. Return the leaves skipped because of the limit."""
        if len(leaves) > PAIRS_AT_ONCE:
            yield _END_OF_SLICE  # finding these leaves has used up the slice
        todo = deque(leaf_chunks(leaves))
        while todo and not found.is_full:
            rests: list[list[int]] = []
            for query in (yield self._digest_queries(KEY_LEVEL, todo)):
                own, theirs, answered, rest = _replies_of(query)
                pairs_of_both = zip(
                    answered, _pairs_by_item(own), _pairs_by_item(theirs), strict=False
                )
                for leaf, mine, others in pairs_of_both:
                    if self._is_pause_due(len(mine) + len(others)):
                        yield _END_OF_SLICE
                    apart = compare_pairs(leaf, mine, others, self._ages, self._result.at_ms)
                    found.add(leaf, *apart)
                if rest:
                    rests.append(rest)
            todo.extendleft(reversed(rests))
        return [leaf for chunk in todo for leaf in chunk]

    def _is_pause_due(self, pairs: int) -> bool:
        """Count the pairs to compare next, and return whether to start a new slice first."""
        self._pairs_in_slice += pairs
        if self._pairs_in_slice <= PAIRS_AT_ONCE:
            return False
        self._pairs_in_slice = pairs
        return True

    def _digest_queries(self, level: int, todo: deque[list[int]]) -> list[DigestQuery]:
        some = [todo.popleft() for _ in range(min(DIGESTS_AT_ONCE, len(todo)))]
        return [self._query(DigestRequest(self._new_id(), level, items)) for items in some]

    def _repair(self, first: DifferencesFound) -> _Flow:
        """Compare the differing leaves again, and repair the keys that are still stale."""
        second = DifferencesFound(among=first.apart)
        yield from self._differences(list(first.leaves), second)
        apart = second.apart
        pull = list[int]()
        push = list[int]()
        key_hashes = iter(apart)
        while some := list(islice(key_hashes, PAIRS_AT_ONCE)):
            if self._is_pause_due(len(some)):
                yield _END_OF_SLICE
            behind, ahead = still_behind(first.apart, apart, some)
            pull += behind
            push += ahead
        self._result.divergent = len(pull) + len(push)
        yield from self._pull(pull, apart)
        yield from self._push(push, apart)

    def _pull(self, key_hashes: Sequence[int], apart: dict[int, DifferingKey]) -> _Flow:
        """Fetch the records that are newer at the peer, and merge them."""
        before = self._result.bytes_in
        chunks = hash_chunks(key_hashes, apart)
        todo: deque[list[int]] = deque()
        # Request one reply at a time unless replies are small. On a slow link, the session could
        # otherwise time out before any of them is merged.
        at_once = 1
        while not self.full_here and (some := self._next_chunks(todo, chunks, at_once)):
            if self._result.bytes_in - before > self._limits.bytes:
                self.left_out = True
                return
            answered = yield [self._records_query(each, apart, own=False) for each in some]
            at_once = RECORDS_AT_ONCE
            for query in answered:
                keys, records = self._covered(query, query.theirs, todo)
                if transfer_time_s(sum(map(len, records))) > 1:
                    at_once = 1
                if keys:
                    repair = MergeHere(self._new_id(), keys, records)
                    yield [DigestQuery(repair.exchange_id, repair=repair)]

    def _push(self, key_hashes: Sequence[int], apart: dict[int, DifferingKey]) -> _Flow:
        before = self._result.bytes_out
        chunks = hash_chunks(key_hashes, apart)
        todo: deque[list[int]] = deque()
        while not self.full_there and (some := self._next_chunks(todo, chunks, RECORDS_AT_ONCE)):
            if self._result.bytes_out - before > self._limits.bytes:
                self.left_out = True
                return
            answered = yield [self._records_query(each, apart, peer=False) for each in some]
            pushes = [self._covered(query, query.own, todo) for query in answered]
            repairs = [PushThere(self._new_id(), keys) for keys, _ in pushes if keys]
            if repairs:
                yield [DigestQuery(repair.exchange_id, repair=repair) for repair in repairs]

    def _next_chunks(
        self, todo: deque[list[int]], chunks: Iterable[list[int]], count: int
    ) -> list[list[int]]:
        """Return up to `count` chunks, taking the requeued ones in `todo` before any new ones."""
        todo.extend(islice(chunks, max(0, count - len(todo))))
        return [todo.popleft() for _ in range(min(count, len(todo)))]

    def _records_query(
        self,
        some: list[int],
        apart: dict[int, DifferingKey],
        *,
        own: bool = True,
        peer: bool = True,
    ) -> DigestQuery:
        leaves = [apart[each].leaf for each in some]
        return self._query(RecordsRequest(self._new_id(), leaves, some), own=own, peer=peer)

    def _covered(
        self, query: DigestQuery, answer: Answer | None, todo: deque[list[int]]
    ) -> tuple[list[bytes], list[bytes]]:
        """Return a reply's keys and records, and requeue the key hashes that it did not cover."""
        assert isinstance(answer, RecordsReply), "validated on arrival"
        assert isinstance(query.request, RecordsRequest), "answered by records"
        rest = query.request.key_hashes[answer.covered :]
        if rest:
            todo.append(rest)
        return answer.keys, answer.records

    def _query(self, request: Question, *, own: bool = True, peer: bool = True) -> DigestQuery:
        return DigestQuery(request.exchange_id, request, ask_own=own, ask_peer=peer)


def _replies_of(query: DigestQuery) -> tuple[DigestReply, DigestReply, list[int], list[int]]:
    """Return both replies, the items that both cover, and the items to request again."""
    own, theirs, request = query.own, query.theirs, query.request
    assert isinstance(own, DigestReply), "validated on arrival"
    assert isinstance(theirs, DigestReply), "validated on arrival"
    assert isinstance(request, DigestRequest), "only digest queries have two replies"
    covered = min(len(own.items), len(theirs.items))
    return own, theirs, request.items[:covered], request.items[covered:]


def _pairs_by_item(answer: DigestReply) -> list[Pairs]:
    runs: list[Pairs] = []
    at = 0
    for count in answer.counts:
        runs.append(answer.pairs[at : at + count])
        at += count
    return runs


def _bits_of(bitmap: bytes) -> Iterator[int]:
    return bits_of(int.from_bytes(bitmap, "little"))
