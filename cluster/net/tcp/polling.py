"""Waits for several sockets with `poll`, or with `select` on Windows, which has no `poll`."""

import errno
import select
from typing import Final

READABLE: Final[int] = getattr(select, "POLLIN", 1)
WRITABLE: Final[int] = getattr(select, "POLLOUT", 4)
FAILED: Final[int] = getattr(select, "POLLERR", 8)


class SelectPoll:
    """Emulates the subset of `select.poll` that clients use."""

    def __init__(self) -> None:
        self._wanted: Final[dict[int, int]] = {}

    def register(self, descriptor: int, events: int, /) -> None:
        """Set the events to wait for on a socket."""
        self._wanted[descriptor] = events

    def poll(self, timeout_ms: int, /) -> list[tuple[int, int]]:
        """Return (descriptor, events) pairs. With no sockets or a closed one, return [] at once."""
        if not self._wanted:  # Windows refuses three empty lists
            return []
        reading = [each for each, events in self._wanted.items() if events & READABLE]
        writing = [each for each, events in self._wanted.items() if events & WRITABLE]
        try:
            # Windows reports a failure to connect only in the third list.
            ready = select.select(reading, writing, writing, timeout_ms / 1000)
        except OSError as error:
            if error.errno not in (errno.EBADF, errno.ENOTSOCK):
                raise
            return []  # another thread closed a socket; the next poll will omit it
        found: dict[int, int] = {}
        for event, descriptors in zip((READABLE, WRITABLE, FAILED), ready, strict=True):
            for each in descriptors:
                found[each] = found.get(each, 0) | event
        return list(found.items())
