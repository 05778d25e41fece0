"""A nursery that leaves exceptions as they are, without wrapping them in a group."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio


@asynccontextmanager
async def plain_nursery() -> AsyncIterator[trio.Nursery]:
    """Open a nursery for tasks that never raise. They are cancelled when the block ends."""
    failure: BaseException | None = None
    try:
        async with trio.open_nursery() as nursery:
            try:
                yield nursery
            except BaseException as error:  # noqa: BLE001 - raised below, outside the nursery
                failure = error
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup:
        # The tasks never raise, so this is an outer cancellation. `failure` already holds it,
        # unless it arrived while the nursery was closing.
        if failure is None:
            raise
    if failure is not None:
        raise failure
