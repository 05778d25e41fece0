"""Background threads for clients without an event loop. They stop when the client closes.

They renew locks, retry unanswered lock releases and reload stale values. Each thread runs only
while it has work, except the one that watches idle connections.
"""

import os
import socket
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Final

from cluster.client.drivers import host

JOIN_S: Final = 1.0
"""Seconds to wait for the client's threads when closing or forking."""

CHECK_EVERY_S: Final = 1.0
"""Maximum interval in seconds between checks of idle connections."""


def result_of[R](method: Coroutine[Any, Any, R]) -> R:
    """Run a cache method's coroutine to completion in this thread, and return its result."""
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
        return self._has_happened

    def set(self) -> None:
        self._has_happened = True
        self._event.set()

    def wake(self) -> None:
        """Wake the waiting callers without setting the event, because the client is closed."""
        self._event.set()

    async def wait(self, timeout_s: float) -> bool:
        self._background.will_wake(self)
        return self._background.has_ended or self._event.wait(timeout_s)


class _Thread(threading.Thread):
    """A daemon thread that runs a coroutine function in a copy of the caller's context."""

    def __init__(
        self, function: Callable[..., Awaitable[None]], arguments: tuple[Any, ...]
    ) -> None:
        super().__init__(name="cluster.client")
        with suppress(RuntimeError):  # a subinterpreter waits for its threads instead
            self.daemon = True
        self._work = function, arguments
        self._variables = copy_context()

    def run(self) -> None:
        function, arguments = self._work

        async def work() -> None:
            await function(*arguments)

        self._variables.run(result_of, work())


class Background:
    """A client's background threads, and the events that threads are waiting for."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # reentrant because of signal handlers
        self._events: weakref.WeakSet[_Event] = weakref.WeakSet()
        self._threads: weakref.WeakSet[_Thread] = weakref.WeakSet()
        self.has_ended = False

    def new_event(self) -> _Event:
        """Return a new, unset event."""
        return _Event(self)

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Run a function in a new thread. The function must not raise an `Exception`."""
        thread = _Thread(function, arguments)
        try:
            thread.start()
        except KeyError as error:  # a signal handler raised during the start
            raise (error.__context__ or error) from None
        with self._lock:
            self._threads.add(thread)

    def will_wake(self, event: _Event) -> None:
        """Register an event, so that closing the client wakes its waiters."""
        with self._lock:
            self._events.add(event)

    def end(self) -> None:
        """Wake all waiting callers, and wait up to `JOIN_S` for the threads to exit."""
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
    """A stop signal for one thread, which waits for it on a socket rather than a lock.

    Python keeps a table of threads that wait on locks. Servers such as uWSGI fork without running
    Python's fork hooks, and the child may crash or hang if that table still lists one of the
    parent's threads.
    """

    def __init__(self) -> None:
        self._process: Final = os.getpid()
        self._lock: Final = threading.RLock()  # reentrant because of signal handlers
        self._ringer: socket.socket | None = None
        self.is_set = False

    def set(self) -> None:
        """Ask the thread to stop, and wake it."""
        self.is_set = True
        self.wake()

    def wake(self) -> None:
        """End the thread's current pause, or its next one if it is busy."""
        if os.getpid() != self._process:  # the thread and its sockets belong to the parent
            return
        with self._lock, suppress(BlockingIOError):  # a full buffer will wake it anyway
            if self._ringer is not None:
                self._ringer.send(b"\0")

    def repeat_until_set(self, act: Callable[[], float], pause_s: float) -> None:
        """Call `act` after `pause_s`, and again after each delay that it returns, until stopped.

        If the process cannot open more sockets, return without calling it.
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
            try:
                bell.recv(1)
            except TimeoutError:
                pass
            except OSError:  # a descriptor limit of 0 forbids the wait, so calls must check
                return True
        return self.is_set


class IdleWatch:
    """A thread that checks a client's connections between calls.

    A cluster may move to new addresses while the program is idle, for example in a nightly rolling
    update. The client learns the new addresses as long as one node is connected. The thread never
    blocks on the node sockets, so it does not delay callers. It must not run during a fork: `pause`
    stops it beforehand, and `resume` starts a new one.

    Args:
        look: handles socket events, unless another thread is doing so. Returns the number of
            seconds until the next call, which must be positive.
    """

    def __init__(self, look: Callable[[], float]) -> None:
        self._look: Final = look
        self._lock: Final = threading.RLock()  # reentrant because of signal handlers
        self._thread: threading.Thread | None = None
        self._is_over = _StopSignal()
        self._is_paused = False
        self._has_ended = False
        self.is_running = False
        """Whether the thread has been started and not yet asked to stop."""

    def start(self) -> None:
        """Start the thread, unless it is running."""
        with self._lock:
            self._start()

    def _start(self) -> None:
        """Start the thread, unless it is running, paused or ended. The caller holds the lock."""
        if self.is_running or self._is_paused or self._has_ended:
            return
        if self._thread is not None and self._thread.is_alive() and not self._is_over.is_set:
            self.is_running = True  # a signal handler interrupted the previous start
            return
        self._is_over = is_over = _StopSignal()
        try:
            self._thread = thread = threading.Thread(
                target=self._run, args=(is_over,), name="cluster.client while idle", daemon=True
            )
            thread.start()
        except RuntimeError:  # no daemon threads here, so calls must check the connections
            self._is_paused = True
        else:
            self.is_running = True

    def wake(self) -> None:
        """Make the thread check the connections now, if it is running."""
        self._is_over.wake()

    def pause(self) -> None:
        """Stop the thread until `resume` is called."""
        with self._lock:
            self._is_paused = True
            self.is_running = False
            self._is_over.set()
            thread = self._thread
        if thread is not None and thread is not threading.current_thread() and thread.is_alive():
            thread.join(JOIN_S)

    def resume(self) -> None:
        """Restart the thread after a pause, if it had been started before."""
        self._is_paused = False
        if self._thread is not None:
            self.start()

    def end(self) -> None:
        """Stop the thread permanently."""
        self._has_ended = True
        self.pause()

    def _run(self, is_over: _StopSignal) -> None:
        try:
            is_over.repeat_until_set(self._check, CHECK_EVERY_S)
        finally:
            with self._lock:  # wait for `_start` to finish
                if is_over is self._is_over:  # otherwise a new thread has replaced this one
                    self.is_running = False

    def _check(self) -> float:
        """Check the connections, and return the seconds until the next check."""
        return min(self._look(), CHECK_EVERY_S)
