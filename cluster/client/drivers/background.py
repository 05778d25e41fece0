"""The background threads of a client without an event loop; they end with the client.

They renew locks, release locks for which no node has answered, and reload stale values. Each runs
only while it has work, apart from the one that watches idle connections.
"""

import os
import socket
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Final, TypeVar

from cluster.client.drivers import host

R = TypeVar("R")

JOIN_S: Final = 1.0
"""Seconds that closing or forking waits for threads of the client."""

CHECK_EVERY_S: Final = 1.0
"""Longest pause in seconds between two checks of idle connections."""


def result_of(method: Coroutine[Any, Any, R]) -> R:
    """Run a method of a cache to its end in this thread, and return its result."""
    try:
        method.send(None)
    except StopIteration as end:
        result: R = end.value
        return result
    method.close()
    raise TypeError(
        "cannot await without an event loop: loaders and other functions passed to this client "
        "must be synchronous, without `async`"
    )


class _Event:
    """A `OneShotEvent` for threads."""

    def __init__(self, background: "Background") -> None:
        self._background = background
        self._has_happened = False
        self._event = threading.Event()

    def is_set(self) -> bool:
        """Whether it has happened."""
        return self._has_happened

    def set(self) -> None:
        """Mark it as happened, and wake the waiting threads."""
        self._has_happened = True
        self._event.set()

    def wake(self) -> None:
        """Wake the waiting callers, since the client is closed."""
        self._event.set()

    async def wait(self, timeout_s: float) -> bool:
        """Wait for the event; see `OneShotEvent.wait`."""
        self._background.will_wake(self)
        return self._background.has_ended or self._event.wait(timeout_s)


class _Thread(threading.Thread):
    """A background thread, which ends soon after the client."""

    def __init__(
        self, function: Callable[..., Awaitable[None]], arguments: tuple[Any, ...]
    ) -> None:
        super().__init__(name="cluster.client", daemon=True)
        self._work = function, arguments
        self._variables = copy_context()

    def run(self) -> None:
        function, arguments = self._work

        async def work() -> None:
            await function(*arguments)

        self._variables.run(result_of, work())


class Background:
    """The background threads of one client, and the events for which threads wait."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # a signal handler may call in between
        self._events: weakref.WeakSet[_Event] = weakref.WeakSet()
        self._threads: weakref.WeakSet[_Thread] = weakref.WeakSet()
        self.has_ended = False

    def new_event(self) -> _Event:
        """Return an event that has not happened yet."""
        return _Event(self)

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Run a function in a thread of its own; it must not raise an `Exception`."""
        thread = _Thread(function, arguments)
        try:
            thread.start()
        except KeyError as error:  # a signal handler raised during the start
            raise (error.__context__ or error) from None
        with self._lock:
            self._threads.add(thread)

    def will_wake(self, event: _Event) -> None:
        """Remember an event, to wake its waiting callers when the client is closed."""
        with self._lock:
            self._events.add(event)

    def end(self) -> None:
        """Wake all waiting callers, and give the threads a moment to end."""
        self.has_ended = True
        with self._lock:
            events, threads = list(self._events), list(self._threads)
        for event in events:
            event.wake()
        until = host.now() + JOIN_S
        for thread in threads:
            if thread is not threading.current_thread():
                thread.join(max(0.0, until - host.now()))


class _StopSignal:
    """Tells one thread to end. That thread waits for it on a socket, not on a lock.

    Since 3.13, Python keeps a table of the threads that wait on a lock. Programs such as uWSGI fork
    without telling Python. Their child may crash or hang if that table has a thread of the parent.
    """

    def __init__(self) -> None:
        self._process: Final = os.getpid()
        self._lock: Final = threading.RLock()  # a signal handler may call in between
        self._ringer: socket.socket | None = None
        self.is_set = False

    def set(self) -> None:
        """Let the thread end, and wake it if it waits."""
        self.is_set = True
        self.wake()

    def wake(self) -> None:
        """End the thread's current pause, or else its next one."""
        if os.getpid() != self._process:  # the thread and its sockets belong to the parent
            return
        with self._lock, suppress(BlockingIOError):  # it has enough wake-ups to read
            if self._ringer is not None:
                self._ringer.send(b"\0")

    def repeat_until_set(self, act: Callable[[], float], pause_s: float) -> None:
        """Call a function after this pause, and again after each pause that it returns.

        It is not called at all if the process can open no further socket.
        """
        try:
            bell, ringer = socket.socketpair()
        except OSError:
            return
        ringer.setblocking(False)
        self._ringer = ringer
        try:
            while not self._is_set_within(bell, pause_s):
                pause_s = act()
        finally:
            with self._lock:
                self._ringer = None
            ringer.close()
            bell.close()

    def _is_set_within(self, bell: socket.socket, seconds: float) -> bool:
        if not self.is_set:
            bell.settimeout(seconds)
            with suppress(TimeoutError):
                bell.recv(1)
        return self.is_set


class IdleWatch:
    """A thread that checks the connections of a client while there are no calls.

    A cluster may move to other addresses while a program makes no calls, for instance in a rolling
    update at night. Its nodes send the new addresses of the others, as long as one of them is
    connected. The thread never waits on their sockets, and delays no caller. It does not run during
    a fork: `pause` ends it before, and `resume` starts a new one.

    Args:
        look: handles events on the sockets, unless another thread does. Returns after how many
            seconds it must be called again, which must be more than 0.
    """

    def __init__(self, look: Callable[[], float]) -> None:
        self._look: Final = look
        self._lock: Final = threading.RLock()  # a signal handler may call in between
        self._thread: threading.Thread | None = None
        self._is_over = _StopSignal()
        """Set to end the thread."""
        self._is_paused = False
        self._has_ended = False
        self.is_running = False
        """Whether the thread was started, and has not been told to end."""

    def start(self) -> None:
        """Start the thread, unless it is running."""
        with self._lock:
            self._start()

    def _start(self) -> None:
        """Start the thread, unless it runs or is not wanted now."""
        if self.is_running or self._is_paused or self._has_ended:
            return
        if self._thread is not None and self._thread.is_alive() and not self._is_over.is_set:
            self.is_running = True  # a signal handler had raised while it was started
            return
        self._is_over = is_over = _StopSignal()
        self._thread = thread = threading.Thread(
            target=self._run, args=(is_over,), name="cluster.client while idle", daemon=True
        )
        try:
            thread.start()
        except RuntimeError:  # none can be started: the next call checks the connections
            self._is_paused = True
        else:
            self.is_running = True

    def wake(self) -> None:
        """Make the thread check the connections now, if it is running."""
        self._is_over.wake()

    def pause(self) -> None:
        """End the thread until `resume` is called."""
        with self._lock:
            self._is_paused = True
            self.is_running = False
            self._is_over.set()
            thread = self._thread
        if thread is not None and thread is not threading.current_thread() and thread.is_alive():
            thread.join(JOIN_S)

    def resume(self) -> None:
        """Start the thread again after a pause, if there was one before."""
        self._is_paused = False
        if self._thread is not None:
            self.start()

    def end(self) -> None:
        """End the thread for good."""
        self._has_ended = True
        self.pause()

    def _run(self, is_over: _StopSignal) -> None:
        try:
            is_over.repeat_until_set(self._check, CHECK_EVERY_S)
        finally:
            with self._lock:  # so that `_start` has ended
                if is_over is self._is_over:  # else it was replaced
                    self.is_running = False

    def _check(self) -> float:
        """Check the connections; returns the seconds until the next check."""
        return min(self._look(), CHECK_EVERY_S)
