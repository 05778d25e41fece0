"""Closes inherited connections in a forked process.

`os.fork` copies descriptors, not connections. Whatever the child reads, the parent misses, and
whatever the child writes is mixed into the parent's frames. In the child, every object registered
with `notify_after_fork` therefore closes its descriptors immediately, without notifying the other
side. The parent is not affected.

Parent and child also share trio's epoll instance and wakeup sockets. A child that keeps running
trio would steal its parent's events and change what the parent waits for, so it gets an empty epoll
instance and its own sockets.

A child forked from a thread other than trio's has no running event loop. Its calls into trio
(`trio.from_thread.run`) would block forever, so they raise `trio.RunFinishedError` instead.

Trio has no public API for either fix, so both use its private names, but only in the child, where
no node runs. If a trio release changes those names, a child still works as long as it does not use
trio. A child that keeps running trio then exits with an explanation before it can do harm.
"""

import contextlib
import importlib
import os
import select
import socket
import threading
import weakref
from typing import Any, Final, NoReturn, Protocol

import trio

FORKED: Final = "it belongs to the parent of this forked process"
"""The reason given when a forked process tries to use an inherited connection."""

_RUN_MODULE: Final = "trio._core._run"
"""The private module that holds trio's run state."""


class _Descriptor(Protocol):
    def fileno(self) -> int: ...


class Inherited(Protocol):
    """An object that may only be used by the process that created it."""

    def forked(self, in_trio: bool) -> None:
        """Close this object in a forked child, without notifying any other process.

        Args:
            in_trio: whether this thread is still running trio. If not, trio must not be notified
                either.
        """


_watched: weakref.WeakKeyDictionary[Inherited, tuple[int, trio.lowlevel.TrioToken]] = (
    weakref.WeakKeyDictionary()
)
"""Maps each registered object to the process id and trio run that own it."""


def notify_after_fork(inherited: Inherited) -> None:
    """Arrange for `forked` to be called in child processes. Call this in the object's trio run."""
    _watched[inherited] = os.getpid(), trio.lowlevel.current_trio_token()


def notify_late() -> None:
    """Notify the inherited objects after a fork that bypassed Python's fork hooks.

    Objects and trio runs that this process has created since the fork are not affected.
    """
    own = os.getpid()
    runs = {each: run for each, (process, run) in _watched.items() if process != own}
    in_trio = trio.lowlevel.in_trio_run() and trio.lowlevel.current_trio_token() in runs.values()
    _notify(runs, in_trio=in_trio)


def _notify_inherited() -> None:
    runs = {each: run for each, (_, run) in _watched.items()}
    _notify(runs, in_trio=trio.lowlevel.in_trio_run())


def _notify(runs: dict[Inherited, trio.lowlevel.TrioToken], *, in_trio: bool) -> None:
    """Detach the inherited trio runs from the parent, then call `forked` on each object."""
    if not runs:
        return
    runs_without_thread = set(runs.values())
    if in_trio:
        runs_without_thread.discard(trio.lowlevel.current_trio_token())
        in_trio = _replace_trio_descriptors()
    for token in runs_without_thread:
        _refuse_calls_into(token)
    for inherited in runs:
        del _watched[inherited]
        inherited.forked(in_trio)


def _replace_trio_descriptors() -> bool:
    """Replace the descriptors that trio shares with the parent process.

    Returns:
        Whether that worked. If not, trio's internals have changed, and this process must not keep
        running trio.
    """
    try:
        runner: Any = importlib.import_module(_RUN_MODULE).GLOBAL_RUN_CONTEXT.runner
        wakeup = runner.entry_queue.wakeup
        old_woken, old_waking = wakeup.wakeup_sock, wakeup.write_sock
        epoll = runner.io_manager._epoll if hasattr(select, "epoll") else None  # noqa: SLF001
    except ImportError, AttributeError:
        trio.lowlevel.add_instrument(_ExitAfterStep())
        return False
    woken, waking = socket.socketpair()
    with woken, waking:
        for old, new in ((old_woken, woken), (old_waking, waking)):
            new.setblocking(False)
            _replace(old, new)
    if epoll is not None:  # kqueues are not inherited
        with select.epoll() as empty:
            _replace(epoll, empty)
        epoll.register(old_woken, select.EPOLLIN | select.EPOLLONESHOT)
    return True


class _ExitAfterStep(trio.abc.Instrument):
    """Exits the process before trio next waits for I/O."""

    def after_task_step(self, task: trio.lowlevel.Task) -> NoReturn:  # noqa: ARG002  # trio's signature
        """Exit as soon as the task that forked yields to trio or finishes."""
        warning = (
            "this process was forked inside trio.run and cannot continue there: with trio "
            f"{trio.__version__} it would take events from its parent. Start processes with "
            "trio.run_process or multiprocessing's 'spawn', or exit this one with os._exit.\n"
        )
        os.write(2, warning.encode())
        os._exit(1)


def _replace(old: _Descriptor, new: _Descriptor) -> None:
    """Point the old descriptor at the new descriptor's open file."""
    os.dup2(new.fileno(), old.fileno(), inheritable=False)


def _refuse_calls_into(token: trio.lowlevel.TrioToken) -> None:
    """Reject calls from other threads into a trio run whose thread exists only in the parent."""
    with contextlib.suppress(AttributeError):  # if trio's internals changed, such calls block
        queue: Any = token._reentry_queue  # noqa: SLF001
        queue.lock, queue.done = threading.RLock(), True  # trio's thread may hold the old lock
        queue.wakeup.close()  # otherwise the child's signals would wake the parent


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_notify_inherited)
