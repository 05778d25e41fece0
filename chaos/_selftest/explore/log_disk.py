"""A model of `LogDisk`, on which the caller decides when each write completes."""

from collections import deque
from collections.abc import Callable
from typing import Final

import attrs

from cluster.core.log.entries import Image, LogEntry, Position
from cluster.core.log.stored import StoredLog


class ModelDisk:
    """Saves images and entries in order.

    Attributes:
        saved: holds the last image with all later entries, or nothing. It outlasts a power cut.
        queue: the writes in progress; None deletes the log.
    """

    failure = ""

    def __init__(
        self,
        saved: list[Image],
        report: Callable[[Position | None], None],
        on_queued: Callable[[], None] = lambda: None,
    ) -> None:
        self.saved: Final = saved
        self.queue: Final = deque[Image | LogEntry | None]()
        self._report: Final = report
        self._on_queued: Final = on_queued
        self.wants_image = True
        self._has_image = False

    def append(self, *entries: LogEntry) -> None:
        """See `LogDisk`. An entry before the first image is saved with that image."""
        for entry in entries if self._has_image else ():
            self._add(entry)

    def begin(self, image: Image, *, continues: bool) -> None:
        """See `LogDisk`."""
        if not continues:
            self.queue.clear()
        self.wants_image, self._has_image = False, True
        self._add(image)

    def delete(self) -> None:
        """See `LogDisk`."""
        self.queue.clear()
        self.wants_image, self._has_image = True, False
        self._add(None)

    def set_aside(self) -> None:
        """See `LogDisk`. The model has no quarantine."""
        self.delete()

    def _add(self, write: Image | LogEntry | None) -> None:
        self.queue.append(write)
        self._on_queued()

    def compact(self) -> None:
        """Ask for an image."""
        self.wants_image = True
        self._report(None)

    def save_next(self) -> None:
        """Complete the oldest write, if there is one."""
        if not self.queue:
            return
        write = self.queue.popleft()
        if isinstance(write, LogEntry):
            write = attrs.evolve(self.saved[0], entries=[*self.saved[0].entries, write])
        self.saved[:] = [write] if write else []
        if write:
            self._report(write.entries[-1].position if write.entries else write.position)


def loaded(saved: list[Image]) -> StoredLog:
    """Return the log that a restart finds."""
    log = StoredLog()
    for image in saved:
        log.install(attrs.evolve(image, table=image.table.copy()))
    return log
