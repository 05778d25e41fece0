"""Lets other actors wait until the keys that they have listed from the replicator are saved."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import trio

from cluster.errors import Unavailable
from cluster.services.messages.replicator import AwaitSaved, CountedKeys, RecordPage

WAIT_SHARE: Final = 0.5
"""The share of a listing's timeout that it waits for a disk. The rest is for other owners."""


async def await_saved(
    ask: Callable[[AwaitSaved], Awaitable[None]],
    pages: Sequence[RecordPage | CountedKeys],
    listed: AwaitSaved,
    timeout_s: float,
) -> None:
    """Return once a power cut can no longer undo what these pages show.

    Args:
        ask: sends a request to the replicator.
        pages: the replicator's answers for one page of a listing.
        listed: the range of keys that they cover.
        timeout_s: the timeout of the listing.

    Raises:
        Unavailable: the disk fails, or is too slow.
    """
    if all(page.is_saved for page in pages):
        return None
    wait_s = WAIT_SHARE * timeout_s
    with trio.move_on_after(wait_s):
        return await ask(listed)
    raise Unavailable(f"it cannot list unsaved changes, because its disk took over {wait_s:.1f} s")


def partitions_between(first: str, last: str | None, partitions: int) -> range:
    """Return the partitions that a scan covers from one valid cursor to the next, if any."""
    return range(partition_in(first), partition_in(last) + 1 if last else partitions)


def partition_in(cursor: str) -> int:
    """Return the partition in which a scan continues from a valid cursor."""
    return int(cursor.partition(".")[0] or "0", base=16)
