"""The partitions that one source still has to send, and its position within them."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final

import attrs

from cluster.core.messages.replicas import ReplicaState
from cluster.core.messages.transfer import TransferRead, TransferReply, is_set
from cluster.core.owners.voting_replicas import PulledFrom

ASK_AGAIN_S: Final = 1.0
"""How long to wait before asking a source again for a partition that it withheld, or for which its
answer may change. By then the source may have recovered its own replica or saved a fence."""

_shared_answer: Final = lru_cache(maxsize=8)(PulledFrom)
"""Cached, because a source without a disk gives the same answer for most partitions."""


@attrs.frozen
class PageCursor:
    """The position within a partition at which a page ended.

    Attributes:
        partition: the partially sent partition.
        after: the last key that the source sent.
        removals: the source's marker for resuming at that key; see `TransferReply`.
        answer: what the source has reported about its replica in the pages so far.
    """

    partition: int
    after: bytes
    removals: int
    answer: PulledFrom


class SourceQueue:
    """The partitions to ask one source for, in order. Times are seconds on the node's clock.

    Attributes:
        cursor: where the last page ended; None if it ended at a partition boundary.
        withheld: partitions that were dequeued because the source may not send them yet.
        ask_again_at: when to requeue partitions; None if none are waiting.
    """

    def __init__(self) -> None:
        self._partitions: dict[int, None] = {}
        self.cursor: PageCursor | None = None
        self.withheld: Final[set[int]] = set()
        self.ask_again_at: float | None = None

    def __len__(self) -> int:
        return len(self._partitions)

    def __iter__(self) -> Iterator[int]:
        return iter(self._partitions)

    def replace(self, partitions: Iterable[int]) -> None:
        """Replace the queue's contents with these partitions."""
        self._partitions = dict.fromkeys(partitions)

    def extend(self, partitions: Iterable[int]) -> None:
        """Append partitions. Those that are already queued keep their positions."""
        self._partitions.update(dict.fromkeys(partitions))

    def put_first(self, partitions: Iterable[int]) -> None:
        """Move partitions to the front of the queue, if they are in it."""
        first = {each: None for each in partitions if each in self._partitions}
        if first:
            self._partitions = first | self._partitions

    def remove(self, partitions: Iterable[int]) -> None:
        """Take partitions out of the queue, if they are in it."""
        for partition in partitions:
            self._partitions.pop(partition, None)

    def most_pressing(self, moves: frozenset[int]) -> Collection[int]:
        """Return the queue's urgent partitions, or its moves if it has no urgent ones.

        Moves are throttled, so a recovery queued behind them would last as long as the ring change.
        """
        if not moves or moves.issuperset(self._partitions):
            return self._partitions
        return [each for each in self._partitions if each not in moves]

    # ------------------------------------------------------------------ pages

    @property
    def resume_at(self) -> PageCursor | None:
        """The cursor, if its partition is still in the queue; otherwise None."""
        if self.cursor is not None and self.cursor.partition in self._partitions:
            return self.cursor
        return None

    def drop_cursor(self) -> None:
        """Clear the cursor, so that the next page starts at a partition boundary."""
        self.cursor = None

    def advance(self, request: TransferRead, page: TransferReply) -> dict[int, PulledFrom]:
        """Advance the queue and the cursor past a merged page.

        Returns:
            The partitions that the page completes, each with the source's answer about it.
        """
        done = request.partitions[: page.done]
        self.remove(done)
        if page.withheld:
            self.withheld.update(done)
            return {}
        answers = {each: self._answer(request, page, index) for index, each in enumerate(done)}
        ends_within_partition = page.after or (page.done == 0 and page.keys)
        if ends_within_partition:
            so_far = self._answer(request, page, page.done)
            self.cursor = PageCursor(
                request.partitions[page.done], page.after, page.removals, so_far
            )
        else:
            self.cursor = None
        return answers

    def _answer(self, request: TransferRead, page: TransferReply, index: int) -> PulledFrom:
        """Return what the source reports about its replica of `request.partitions[index]`."""
        is_recovering = is_set(page.warming, index)
        disk = next(iter(page.disk), None)
        replica = ReplicaState.from_row(page.copies[index]) if index < len(page.copies) else None
        cursor = self.cursor
        if index == 0 and cursor is not None and cursor.partition == request.partitions[0]:
            # Earlier pages lack any records that the source has recovered since, so keep the worse
            # of the two states.
            is_recovering = is_recovering or cursor.answer.recovering
            disk = cursor.answer.disk
            if replica is not None and replica.is_whole:
                replica = cursor.answer.replica
        if replica is None or disk is None:
            return _shared_answer(page.boot, is_recovering, page.remembers)
        remembers = replica.is_whole and not disk.doubt_ms
        return PulledFrom(page.boot, is_recovering, remembers, replica, disk)

    # ------------------------------------------------------------------ retries

    def ask_again_later(self, partitions: Sequence[int], now: float) -> None:
        """Requeue partitions once `ASK_AGAIN_S` has passed since the first call.

        A call without partitions cancels the wait.
        """
        if not partitions:
            self.ask_again_at = None
        elif self.ask_again_at is None:
            self.ask_again_at = now + ASK_AGAIN_S
        elif now >= self.ask_again_at:
            self.ask_again_at = None
            self.extend(partitions)
            self.withheld.difference_update(partitions)
