"""Gives up inherited connections in a forked process.

`os.fork` copies descriptors, not connections. Whatever the child reads, the parent misses, and
whatever the child writes is mixed into the parent's frames. So in the child, every
`notify_after_fork` object is notified at once and closes its descriptors, without telling the other
side. Nothing changes for the parent.

Parent and child also share the kernel's list of the descriptors that trio waits for, and the
sockets that wake trio. A child that continues in trio would take events from its parent and change
what the parent waits for. So it gets an empty list, and sockets of its own.

A child that was forked by another thread than trio's has no running trio. Its calls into trio
(`trio.from_thread.run`) would wait for ever; they raise `trio.RunFinishedError` instead.

There is no documented way for either, so both use private names of trio: only in the child, where
no node runs. If a release of trio has moved them, a child still works as long as it stays out of
trio. A child that continues in trio is then ended, with the reason, before it does harm.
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
"""Why this process cannot use a connection."""

_RUN_MODULE: Final = "trio._core._run"
"""The module in which trio keeps its running state."""


class _Descriptor(Protocol):
    def fileno(self) -> int: ...


class Inherited(Protocol):
    """An object that belongs to the process in which it was made."""

    def forked(self, in_trio: bool) -> None:
        """Close in a forked process, without notifying any other process.

        Args:
            in_trio: whether this thread continues in trio; if not, trio must not be notified
                either.
        """


_watched: weakref.WeakKeyDictionary[Inherited, tuple[int, trio.lowlevel.TrioToken]] = (
    weakref.WeakKeyDictionary()
)
"""Each watched object with the process and the run of trio that it belongs to."""


def notify_after_fork(inherited: Inherited) -> None:
    """Have `forked` called in forked processes; call this in the object's own run of trio."""
    _watched[inherited] = os.getpid(), trio.lowlevel.current_trio_token()


def notify_late() -> None:
    """Notify the inherited objects after a fork that Python was not told of.

    Objects and runs of trio that this process has made since are left alone.
    """
    own = os.getpid()
    runs = {each: run for each, (process, run) in _watched.items() if process != own}
    in_trio = trio.lowlevel.in_trio_run() and trio.lowlevel.current_trio_token() in runs.values()
    _notify(runs, in_trio=in_trio)


def _notify_inherited() -> None:
    runs = {each: run for each, (_, run) in _watched.items()}
    _notify(runs, in_trio=trio.lowlevel.in_trio_run())


def _notify(runs: dict[Inherited, trio.lowlevel.TrioToken], *, in_trio: bool) -> None:
    """Detach the inherited runs of trio from the parent, then call `forked` of each object."""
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
    """Replace the descriptors that trio shares with the parent by new ones.

    Returns:
        Whether that worked. If not, trio has moved them, and this process must not continue in
        trio.
    """
    try:
        runner: Any = importlib.import_module(_RUN_MODULE).GLOBAL_RUN_CONTEXT.runner
        wakeup = runner.entry_queue.wakeup
        old_woken, old_waking = wakeup.wakeup_sock, wakeup.write_sock
        epoll = runner.io_manager._epoll if hasattr(select, "epoll") else None  # noqa: SLF001
    except (ImportError, AttributeError):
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
    """Ends the process before trio waits for anything."""

    def after_task_step(self, task: trio.lowlevel.Task) -> NoReturn:  # noqa: ARG002  # trio's signature
        """End the process: the task that forked has yielded to trio, or has ended."""
        warning = (
            "this process was forked inside trio.run and cannot continue there: with trio "
            f"{trio.__version__} it would take events from its parent. Start processes with "
            "trio.run_process or multiprocessing's 'spawn', or exit this one with os._exit.\n"
        )
        os.write(2, warning.encode())
        os._exit(1)


def _replace(old: _Descriptor, new: _Descriptor) -> None:
    """Make the old descriptor refer to what the new one refers to."""
    os.dup2(new.fileno(), old.fileno(), inheritable=False)


def _refuse_calls_into(token: trio.lowlevel.TrioToken) -> None:
    """Refuse calls from other threads into a run whose thread exists in the parent only."""
    with contextlib.suppress(AttributeError):  # moved: they wait, as trio lets them
        queue: Any = token._reentry_queue  # noqa: SLF001
        queue.lock, queue.done = threading.RLock(), True  # that thread may have held the old lock
        queue.wakeup.close()  # else signals of this process wake the parent


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_notify_inherited)
