"""The rules of a shared near cache, without I/O or a clock; see docs/protocol/near-cache.md.

Invariant: an entry is served only if

1. no client of this cache has received a newer result for its key, and
2. within the last `age` seconds, either its own request was sent, or polls were sent in which a
   majority of the key's owners still held exactly its version.

For example, a read returns v1 while a write of v2 has reached only n3. In the next poll, n1 and n2
confirm v1. Then n2 stores v2, which completes the write, and crashes. n1 and n3 still answer polls
and report no change. But n3 has never confirmed v1, so the entry ends `age` after n2's last poll.

A confirmation names a *run*: a series of polls that have read one node's change log without a gap.
It lasts until a poll of that run reports another version, so unchanged keys cost nothing.
"""

import random
import struct
from collections.abc import Iterable, Mapping
from functools import partial
from math import inf
from typing import Final, NamedTuple

import attrs

from cluster.client.near.shared_table import SharedTable, Ticket
from cluster.core.messages.operations import Poll, PollReply
from cluster.core.ring.ring import RingView
from cluster.core.storage.change_log import NO_LOG, REPORT, fingerprint
from cluster.core.storage.clock import STAMP_BYTES, is_ballot
from cluster.core.storage.record import has_value, head_of
from cluster.core.types import NodeId, hash_of
from cluster.core.values import quorum

FORMAT: Final = 2
"""Part of the file's identity. Increase it when the layouts or rules in this module change."""

INLINE_BYTES_MAX: Final = 256
"""Larger records are stored separately, so that a confirmation does not copy them."""

_RUN_BYTES: Final = 8
_ENTRY: Final = struct.Struct("<ddQQ?HH")  # the fields of `_Entry`; lengths for `runs` and `key`
_CURSOR: Final = struct.Struct("<Q8sQQQd")  # the hash of a node id, and the fields of `_Cursor`
_RECORD_SALT: Final = 0x9E3779B97F4A7C15
_POLLED_AT, _CLEARED, _QUEUED, _TAKEN, _QUEUE = range(5)
"""Positions in the table's hints: the last poll, the last `clear`, then a queue of new entries."""
_US_PER_S: Final = 1_000_000
_COUNTER_MASK: Final = (1 << 63) - 1


class _Entry(NamedTuple):
    """The newest result for a key.

    Attributes:
        sent_at: when its request was sent.
        expires_at: when it can no longer be served; -inf if it only keeps older results out.
        noted: the bucket's update count when this result was last received.
        barrier: no result that was received after this update count is newer than this one.
        is_inline: whether `record` is complete, rather than only its header.
        runs: the concatenated ids of the runs that confirm it.
        key: the key.
        record: empty if the nodes have no record.
    """

    sent_at: float
    expires_at: float
    noted: int
    barrier: int
    is_inline: bool
    runs: bytes
    key: bytes
    record: bytes

    @property
    def version(self) -> bytes:
        return self.record and head_of(self.record)

    def pack(self) -> bytes:
        *numbers, runs, key, record = self
        return _ENTRY.pack(*numbers, len(runs), len(key)) + runs + key + record


def _unpack(item: bytes) -> _Entry:
    sent_at, expires_at, noted, barrier, is_inline, runs_size, key_size = _ENTRY.unpack_from(item)
    key_at = _ENTRY.size + runs_size
    record_at = key_at + key_size
    runs, key, record = item[_ENTRY.size : key_at], item[key_at:record_at], item[record_at:]
    return _Entry(sent_at, expires_at, noted, barrier, is_inline, runs, key, record)


class _Cursor(NamedTuple):
    """How far a node's log is applied, and the ring and send time of its last complete poll."""

    run: bytes = bytes(_RUN_BYTES)
    log: int = NO_LOG
    position: int = 0
    ring: int = 0
    sent_at: float = -inf


class _Cursors:
    """A snapshot of the shared cursors. A stale snapshot is safe, and only causes misses."""

    def __init__(self, view: RingView, state: bytes) -> None:
        self.view: Final = view
        self.state: Final = state
        stored = {node: _Cursor(*fields) for node, *fields in _CURSOR.iter_unpack(state)}
        self.by_node: Final = {
            each.owner_id: stored.get(hash_of(each.owner_id.encode()), _Cursor())
            for each in (*view.members, *view.target)
        }
        self._known: Final[dict[tuple[int, bytes], float]] = {}

    def confirmed_at(self, hashed: int, runs: bytes) -> float:
        """Return a time up to which an entry with these confirmations misses no write."""
        view = self.view
        group = view.groups[hashed >> view.shift]
        known = self._known.get((group, runs))
        if known is None:
            owners, target = view.owner_sets[group]
            confirming = [node for node in owners if self.by_node[node].run in runs]
            # Once a ring change has finished, the target owners alone acknowledge writes.
            known = self._known[group, runs] = min(
                self._polled_at(confirming, quorum(len(owners))),
                self._polled_at(target, quorum(len(target))),
            )
        return known

    def _polled_at(self, nodes: Iterable[NodeId], needed: int) -> float:
        cursors = (self.by_node[node] for node in nodes)
        times = sorted(each.sent_at for each in cursors if each.ring == self.view.digest)
        return times[-needed] if len(times) >= needed else -inf


@attrs.frozen
class PollPlan:
    """The request for each node, and how much of the queue of new entries the requests cover."""

    view: RingView
    sent_at: float
    polls: dict[NodeId, Poll]
    queued: int


class SharedStore:
    """One client's access to the entries in a table. Any thread may call it, and no call waits."""

    def __init__(self, table: SharedTable, rng: random.Random) -> None:
        self._table: Final = table
        self._rng: Final = rng
        self._cursors: _Cursors | None = None

    # ---------------------------------------------------------------- reads

    def get(
        self, key: bytes, view: RingView, since: float, until: float, absent_since: float = -inf
    ) -> tuple[bytes, float] | None:
        """Return a key's record and the time at which it was current, or None for a miss.

        Args:
            key: the key.
            view: the ring that the client knows.
            since: the record must have been current after this time.
            until: it must expire after this time.
            absent_since: a result without a value must have been requested after this time.
        """
        # Cursors are read before the entry, because a poll writes them in the opposite order.
        cursors = self._cursors or self.reload(view)
        hashed = hash_of(key)
        item = self._table.get(hashed)
        if item is None:
            return None
        sent_at, expires_at, _, _, is_inline, runs_size, key_size = _ENTRY.unpack_from(item)
        key_at = _ENTRY.size + runs_size
        record_at = key_at + key_size
        if expires_at <= until or item[key_at:record_at] != key:
            return None
        if sent_at <= absent_since and not has_value(item[record_at:] or None):
            return None
        if sent_at <= since:
            sent_at = cursors.confirmed_at(hashed, item[_ENTRY.size : key_at])
            if sent_at <= since:
                if self.reload(view) is cursors:
                    return None
                return self.get(key, view, since, until, absent_since)
        if is_inline:
            return item[record_at:], sent_at
        whole = self._table.get(hashed ^ _RECORD_SALT)
        if whole is None or not whole.startswith(item[key_at:]):
            return None
        return whole[key_size:], sent_at

    def reload(self, view: RingView) -> _Cursors:
        """Catch up with the polls that any client has applied."""
        cursors, state = self._cursors, self._table.read_state() or b""
        if cursors is None or cursors.view is not view or cursors.state != state:
            cursors = self._cursors = _Cursors(view, state)
        return cursors

    # ---------------------------------------------------------------- results of operations

    def ticket(self, key: bytes) -> Ticket:
        """Return what `note` needs to detect concurrent results; call it before the request."""
        return self._table.ticket(hash_of(key))

    def invalidate(self, key: bytes) -> None:
        """Remove a key's entry, and keep out the results of requests that are in flight."""
        self._table.invalidate(hash_of(key))

    def note_clear(self) -> None:
        """Change `last_clear`, which tells all clients to wait for new confirmations."""
        self._table.hints[_CLEARED] = self._rng.getrandbits(64) | 1

    def last_clear(self) -> int:
        """Return the random id of the last `clear`, or 0. Corruption acts like another `clear`."""
        return self._table.hints[_CLEARED]

    def note(
        self, key: bytes, record: bytes, ticket: Ticket, sent_at: float, expires_at: float
    ) -> None:
        """Record the result of a quorum operation, before its caller receives it."""
        hashed = hash_of(key)
        is_inline = len(record) <= INLINE_BYTES_MAX
        kept = record if is_inline else head_of(record)
        result = _Entry(sent_at, expires_at, 0, 0, is_inline, b"", key, kept)
        merged: _Entry | None = None

        def merge(item: bytes | None, current: Ticket) -> bytes | None:
            nonlocal merged
            merged = _merge(None if item is None else _unpack(item), result, ticket, current)
            return None if merged is None else merged.pack()

        if not self._table.update(hashed, merge) or merged is None or merged.expires_at == -inf:
            return
        if not is_inline:
            whole = key + record
            self._table.update(
                hashed ^ _RECORD_SALT, lambda item, _: None if item == whole else whole
            )
        hints = self._table.hints  # a race can lose a hash, which costs one more read
        queued = hints[_QUEUED] & _COUNTER_MASK
        hints[_QUEUE + queued % (len(hints) - _QUEUE)] = hashed
        hints[_QUEUED] = queued + 1

    # ---------------------------------------------------------------- polls

    def claim_poll(self, now: float, every_s: float) -> float:
        """Return the seconds until the next poll, or 0 if the caller must send it now."""
        hints = self._table.hints
        now_us = int(now * _US_PER_S) & _COUNTER_MASK
        elapsed_s = (now_us - hints[_POLLED_AT]) / _US_PER_S
        if -every_s < elapsed_s < every_s:
            return every_s - elapsed_s
        hints[_POLLED_AT] = now_us
        return 0.0

    def needs_poll(self, key: bytes, view: RingView, since: float, until: float) -> bool:
        """Whether a key has an entry that no recent request or poll covers; see `get`."""
        hashed, cursors = hash_of(key), self.reload(view)
        item = self._table.get(hashed)
        if item is None or (entry := _unpack(item)).expires_at <= until:
            return False
        all_runs = b"".join(each.run for each in cursors.by_node.values())
        return max(entry.sent_at, cursors.confirmed_at(hashed, all_runs)) <= since

    def plan(self, view: RingView, used: list[bytes], now: float) -> PollPlan:
        """Prepare a poll that asks for the missing confirmations of new and recently used keys."""
        cursors = self.reload(view).by_node
        polls = {
            node: Poll(0, inf, view.digest, cursor.log, cursor.position, [], [])
            for node, cursor in cursors.items()
        }
        hashes = list(map(hash_of, used))
        for key, hashed in zip(used, hashes, strict=True):
            for node in view.table.rows[hashed >> view.shift]:
                polls[node].used.append(key)
        hints = self._table.hints
        queued, size = hints[_QUEUED], len(hints) - _QUEUE
        waiting = min((queued - hints[_TAKEN]) & _COUNTER_MASK, size)
        hashes += [hints[_QUEUE + at % size] for at in range(queued - waiting, queued)]
        for hashed in dict.fromkeys(hashes):
            if (item := self._table.get(hashed)) is not None:
                entry = _unpack(item)
                for node in view.table.rows[hashed >> view.shift]:
                    if cursors[node].run not in entry.runs:
                        polls[node].keys.append(entry.key)
        return PollPlan(view, now, polls, queued)

    def apply(self, plan: PollPlan, replies: Mapping[NodeId, PollReply]) -> bool:
        """Apply some replies to a poll. Return False if another client is applying its own."""
        return self._table.with_state_lock(partial(self._apply, plan, replies))

    def _apply(self, plan: PollPlan, replies: Mapping[NodeId, PollReply]) -> bool:
        cursors = self.reload(plan.view).by_node.copy()
        reports: dict[int, dict[bytes, int]] = {}
        for node, reply in replies.items():
            poll, cursor = plan.polls[node], cursors[node]
            is_overtaken = (poll.log, poll.position) != (cursor.log, cursor.position)
            if is_overtaken or len(reply.reports) % REPORT.size:
                continue
            if reply.has_gap:
                cursor = _Cursor(self._rng.randbytes(_RUN_BYTES))
            if not reply.has_more:
                cursor = cursor._replace(ring=poll.ring, sent_at=plan.sent_at)
            cursors[node] = cursor._replace(log=reply.log, position=reply.position)
            for hashed, held in REPORT.iter_unpack(reply.reports):
                reports.setdefault(hashed, {})[cursor.run] = held
        runs = [cursor.run for cursor in cursors.values()]
        for hashed, by_run in reports.items():
            if self._table.may_hold(hashed):  # an entry that is added now starts unconfirmed
                self._table.update(hashed, partial(_confirm, runs, by_run))
        # The cursors come last, so that the next poll repeats the work of a killed process.
        rows = (_CURSOR.pack(hash_of(node.encode()), *each) for node, each in cursors.items())
        self._table.write_state(b"".join(rows))
        self._table.hints[_TAKEN] = plan.queued
        return True


def _merge(held: _Entry | None, result: _Entry, ticket: Ticket, current: Ticket) -> _Entry | None:
    """Merge a new result into the held entry, or return None if the held entry is newer.

    A result is at least as new as those received before its request was sent. Concurrent results
    are ordered by their stamps. If that is impossible, neither is served until the next read.
    """
    (sent_fence, sent_count), (fence, count) = ticket, current
    if sent_fence != fence:
        sent_count = -1
    if held is None or held.key != result.key:
        barrier = count
    elif held.version == result.version:
        barrier = held.barrier
        if sent_count < barrier:
            return held._replace(noted=count + 1)
        result = result._replace(runs=held.runs, sent_at=max(held.sent_at, result.sent_at))
    elif _is_older(held.record, result.record):
        barrier = held.barrier
    elif sent_count < held.noted and _is_older(result.record, held.record):
        return None
    else:
        barrier = held.noted
    expires_at = result.expires_at if sent_count >= barrier else -inf
    return result._replace(expires_at=expires_at, noted=count + 1, barrier=barrier)


def _is_older(record: bytes, other: bytes) -> bool:
    """Return whether stamps prove `record` older. Ballots do not, as registers can be purged."""
    return b"" < record[:STAMP_BYTES] < other[:STAMP_BYTES] and not is_ballot(other)


def _confirm(
    runs: list[bytes], reported: Mapping[bytes, int], item: bytes | None, _current: Ticket
) -> bytes | None:
    """Update an entry's confirmations from the fingerprints that some runs have reported."""
    if item is None:
        return None
    entry = _unpack(item)
    own = fingerprint(entry.key, entry.version)
    confirming = b"".join(
        [run for run in runs if (reported[run] == own if run in reported else run in entry.runs)]
    )
    return None if confirming == entry.runs else entry._replace(runs=confirming).pack()
