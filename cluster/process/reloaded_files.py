"""Files that a running node reads again: when they change, and on SIGHUP.

Reading may fail in any way: then the earlier contents stay in use, and a log line and an event give
the reason. It may also take long, so it happens in a thread, and the node continues meanwhile.
"""

import os
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, Final, TypeAlias

import attrs
import trio
from loguru import logger

from cluster.errors import ConfigError
from cluster.parsing.plugin_errors import places_of

LOOK_S: Final = 1.0
"""How often to check whether a file has changed. A file that is overwritten in place, instead of
replaced as a whole, is read at the first check that finds it unchanged since the last one: half a
file may look like a whole one."""

READ_MAX_S: Final = 60.0
"""How long to wait for a file: one on a hanging disk must not keep the others waiting."""

_State: TypeAlias = tuple[tuple[int, int, int, int] | None, ...]
"""For each file: when it was last written, its size, inode and mode; None: the file does not
exist."""
_INODE: Final = 2
Read: TypeAlias = Callable[[], Callable[[], None] | None]
"""Reads files, in a thread. Returns a function that puts the contents into use, or None if that is
already done."""

_IN_THREAD: Final = partial(trio.to_thread.run_sync, abandon_on_cancel=True)


@attrs.define
class _ReloadedFile:
    """Files that are read together."""

    paths: Callable[[], Iterable[str]]
    read: Read
    state: _State
    """State of the files when they were last read."""
    seen: _State
    """State of the files at the last check."""

    def is_to_be_read(self) -> bool:
        """Check whether the files have changed and are completely written."""
        before = self.seen
        self.seen = _state_of(self.paths())
        return self.seen != self.state and (
            self.seen == before or not _is_written_in_place(before, self.seen)
        )


class ReloadedFiles:
    """The files that one node reads again when they change.

    Args:
        in_thread: calls a function in a thread.
    """

    def __init__(self, in_thread: Callable[[Read], Awaitable[Any]] = _IN_THREAD) -> None:
        self._followed: Final[list[_ReloadedFile]] = []
        self._in_thread: Final = in_thread
        self._asked = trio.Event()

    def follow(self, paths: Callable[[], Iterable[str]], read: Read) -> None:
        """Read some files again from now on.

        Args:
            paths: returns their paths; these may change whenever the files are read.
            read: reads the files. If it raises, the earlier contents stay in use; a `ConfigError`
                gives the reason.
        """
        state = _state_of(paths())
        self._followed.append(_ReloadedFile(paths, read, state, state))

    def reload(self) -> bool:
        """Make `run` read all files now. Returns False if there are none."""
        self._asked.set()
        return bool(self._followed)

    async def run(self, on_refused: Callable[[str], None] = lambda _text: None) -> None:
        """Read files that have changed, until cancelled. Call `follow` first.

        Args:
            on_refused: called with the reason each time files cannot be used.
        """
        while self._followed:
            with trio.move_on_after(LOOK_S):
                await self._asked.wait()
            asked = self._asked.is_set()
            self._asked = trio.Event()
            for each in self._followed:
                if asked or each.is_to_be_read():
                    await self._read(each, on_refused)

    async def _read(self, each: _ReloadedFile, on_refused: Callable[[str], None]) -> None:
        names = ", ".join(each.paths())
        each.state = _state_of(each.paths())  # before reading, to notice changes made meanwhile
        if why := await self._put_in_force(each, names):
            text = f"{why}; the node continues with what it read before"
            logger.error("{}", text)
            on_refused(text)
            return
        logger.info("reloaded: {}", names)
        if names != ", ".join(each.paths()):
            each.state = _state_of(each.paths())

    async def _put_in_force(self, each: _ReloadedFile, names: str) -> str:
        """Read files and put them into use. Returns why that failed; empty: it has not."""
        try:
            with trio.fail_after(READ_MAX_S):
                put_in_force = await self._in_thread(each.read)
            if put_in_force is not None:
                put_in_force()
        except ConfigError as error:
            return str(error)
        except trio.TooSlowError:
            return f"{names}: not read within {READ_MAX_S:g} s"
        except trio.Cancelled:
            raise
        except BaseException as error:  # noqa: BLE001 - also what a verifier's code raises
            return f"{names}: cannot be used: {_mistake(error)}"
        return ""


def _mistake(error: BaseException) -> str:
    """Return type and place of an unforeseen error, without its text, which may hold a secret."""
    return f"{type(error).__name__} in {places_of(error)[-1]}"


def _state_of(paths: Iterable[str]) -> _State:
    return tuple(map(_file_state, paths))


def _is_written_in_place(before: _State, now: _State) -> bool:
    """Whether one of the files is still the same file, but has other contents."""
    return any(
        old is not None and new is not None and old != new and old[_INODE] == new[_INODE]
        for old, new in zip(before, now, strict=False)
    )


def _file_state(path: str) -> tuple[int, int, int, int] | None:
    try:
        found = os.stat(path)  # noqa: PTH116 - called every second, for ever
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino, found.st_mode
