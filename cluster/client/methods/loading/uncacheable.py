"""Notes that tell waiting processes that a loader's result is uncacheable.

When a lease ends without a value, waiters do not know why. After an error or an invalidation, it is
best to wait for one more loader. After an uncacheable result, the next one would be no better. Such
a loader therefore leaves a note before it releases its lease, and waiters that find it load at
once.

A note's key includes the lease holder, so the note does not apply to later loaders. Notes only
save time: if one is lost, waiters keep waiting.
"""

import enum
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cluster.client.methods.loading.load_request import LEASE_TTL_S, Loading
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.record import LOADING_SUFFIX, body_of, lease_body
from cluster.core.types import KEY_BYTES_MAX
from cluster.errors import ClusterError

if TYPE_CHECKING:
    from cluster.client.methods.calls import Calls

NOTE_WAIT_S: Final = 0.5
"""The timeout for writing or reading a note."""


class Unkept(enum.Enum):
    """Why a value was not stored. Notes look like leases, so that backups skip them."""

    NO_COPY = lease_body(1)
    """It cannot be copied faithfully, so each caller must run its own loader."""
    REFUSED = lease_body(2)
    """`store_if` or the nodes reject it, but the callers in one process can share copies of it."""


async def leave_note(calls: "Calls", wanted: Loading, holder: bytes, why: Unkept) -> None:
    """Record why a lease holder stored no value. `holder` is the body of the lease."""
    key = _key_of(calls, wanted, holder)
    with suppress(ClusterError):
        await calls._decide(
            key, AtomicKind.ADD, body=why.value, ttl=LEASE_TTL_S, timeout=NOTE_WAIT_S
        )


async def read_note(calls: "Calls", wanted: Loading, holder: bytes) -> Unkept | None:
    """Return why a lease holder stored no value, or None if no note can be read."""
    try:
        record = await calls._read_value(_key_of(calls, wanted, holder), NOTE_WAIT_S)
    except ClusterError:
        return None
    body = None if record is None else body_of(record)
    return next((why for why in Unkept if why.value == body), None)


def _key_of(calls: "Calls", wanted: Loading, holder: bytes) -> bytes:
    ending = b":" + holder[1:] + LOADING_SUFFIX  # the first byte of a body is its encoding
    room = max(0, KEY_BYTES_MAX - len(calls._prefix) - len(ending))
    return wanted.encoded[:room] + ending
