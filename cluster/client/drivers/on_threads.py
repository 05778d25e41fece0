"""The driver for programs without an event loop, in which the calling threads do the I/O.

If several threads are calling, one of them, the leader, polls the sockets for all. The module
`leader_followers` decides which thread runs, and this one does the locking and waiting. One lock
guards all state. Its holder wraps each state *change* in `_begin_change` and `_end_change`. No
thread holds the lock while it waits for an answer.

Between calls, `IdleWatch` checks the sockets every second. After a pause, the next caller first
handles pending events, because nodes may have closed their connections. Checks are more frequent
while a probe is unanswered, because any delay in reading the answer inflates the node's measured
distance.

A signal handler may raise an exception, such as `KeyboardInterrupt`, between any two steps. If that
interrupts a change, the state is unknown. The next caller finds the unfinished change and starts a
new session, and requests in flight fail with `Timeout`. For this reason, `_end_change` is never
called in a `finally` clause.
"""

import enum
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from math import inf
from types import MappingProxyType
from typing import Any, Final

from cluster.client.drivers import host
from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.background import Background, IdleWatch
from cluster.client.drivers.client_connections import ClientConnections
from cluster.client.drivers.leader_followers import CallingThread, LeaderFollowers, WakeQueue
from cluster.client.drivers.plain_sockets import PlainSockets
from cluster.client.machine.call_log import begin
from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.output import AT_ONCE
from cluster.client.machine.statistics import Statistics
from cluster.core.distance import SIMILAR_RATIO
from cluster.core.membership.home import Home
from cluster.errors import Unavailable, WrongContext
from cluster.wire.codec import CodecName

CHECK_AFTER_S: Final = 0.05
"""A caller checks the sockets before sending if the last check is older than this."""

IDLE_PAUSE_MIN_S: Final = 0.02
"""Minimum interval between checks of idle connections, unless a probe is unanswered."""

PROBE_PAUSE_MIN_S: Final = 0.002
PROBE_PAUSE_SHARE: Final = SIMILAR_RATIO - 1
"""While a probe is unanswered, the check interval is this fraction of its age, and at least
`PROBE_PAUSE_MIN_S`. The delay is too small to make equally distant nodes look different.
"""

OTHER_NODES_WAIT_S: Final = 0.25
"""Seconds to wait for the remaining connections after the first node has answered."""

THREAD_RUN_S: Final = 0.0002
THREAD_SWITCH_S: Final = 0.005
"""A gathering leader waits `THREAD_RUN_S` per answered thread, plus `THREAD_SWITCH_S`, which is how
long one Python thread may hold the GIL.
"""

UNREACHABLE_WAIT_S: Final = 0.25
"""While no node is reachable, a call waits for up to this long after the latest dial."""

WAKE_OVERDUE_S: Final = 1.0
"""A caller that has not been woken this long after its deadline continues on its own."""

STALLED_AFTER_S: Final = 0.25
"""A leader counts as stalled after this long without progress on pending work."""

_CLOSED: Final = "the client is closed"
_FORKED: Final = "this object belongs to the parent process: create it after the fork"
_NESTED: Final = (
    "this client was called in the middle of another call in the same thread, for example by a "
    "signal handler: set a flag in the handler and make the call later"
)


class _Ending(enum.Enum):
    """Why a driver no longer accepts calls."""

    CLOSED = enum.auto()
    HALF_CLOSED = enum.auto()
    """`close` was interrupted, so some sockets and threads may remain."""
    FORKED = enum.auto()
    """This is a forked process, and the session belongs to its parent."""

    def error(self) -> Exception:
        """Return the error that later calls raise."""
        if self is _Ending.FORKED:
            return WrongContext(_FORKED)
        return Unavailable(f"{_CLOSED}: connect again")


class _SharedSockets(PlainSockets):
    """`PlainSockets` that pass completed operations to `LeaderFollowers`."""

    def __init__(self, access: ClientAccess, threads: LeaderFollowers) -> None:
        super().__init__(access.tls)
        self.complete: Final = threads.complete


def _new_lock() -> tuple["threading.RLock", Callable[[], bool]]:
    """Return a lock, and a function that returns whether the calling thread holds it.

    If it does, a signal handler or destructor has interrupted another call. An `RLock` records its
    owner atomically, whereas a separate flag would miss a signal right after the lock is acquired.
    """
    lock: Any = threading.RLock()
    return lock, lock._is_owned  # noqa: SLF001 - as in `threading.Condition`


def _new_session(
    seeds: Sequence[str],
    codec: CodecName,
    access: ClientAccess,
    threads: LeaderFollowers,
    *,
    members: Mapping[str, tuple[str, ...]],
    home: Home | None,
) -> tuple[PlainSockets, ClientConnections]:
    """Create the sockets and connections for a new session.

    Nothing is dialled yet, because no thread would handle the events before the first call.
    """
    sockets = _SharedSockets(access, threads)
    connections = ClientConnections(
        seeds, codec, host.new_random(), host.now, sockets, access, members=members, home=home
    )
    return sockets, connections


class _Done:
    """An awaitable that is already complete."""

    __await__: Any = ().__iter__  # an empty iterator, so that `await` never suspends


_DONE: Final = _Done()


class ThreadsDriver:
    """Runs a `ClientCore` in the threads of its callers; see `Driver`.

    Args:
        seeds: addresses to dial first.
        codec: the frame format.
        access: how the client encrypts connections and identifies itself.
        members: node addresses by node id, inherited from the parent process.
        home: the cluster that the parent process was connected to.
    """

    def __init__(
        self,
        seeds: Sequence[str],
        codec: CodecName,
        access: ClientAccess,
        members: Mapping[str, tuple[str, ...]] = MappingProxyType({}),
        home: Home | None = None,
    ) -> None:
        self.now: Final = host.now
        self.rng: Final = host.UniqueRandom(host.entropy)
        self.signature: Final = host.signature
        self._background: Final = Background()
        self.new_event: Final = self._background.new_event
        self.start_soon: Final = self._background.start_soon
        self.watch: Final = IdleWatch(self._check_while_idle)
        """The thread that checks the connections between calls."""
        self._process: Final = host.process_id()
        self._runnable: Final = WakeQueue()

        self._lock, self._holds_lock = _new_lock()
        # The lock guards the fields below.
        self._is_changing = False
        """Whether a change is in progress. If set while the lock is free, it was interrupted."""
        self._ending: _Ending | None = None
        """None while the driver is open."""
        self._is_abandoned = False
        """Whether the cache was garbage-collected during a change, which defers closing."""
        self._threads: Final = LeaderFollowers(self._runnable)
        self._new_session: Final = partial(_new_session, seeds, codec, access, self._threads)
        self._sockets, self._connections = self._new_session(members=members, home=home)
        self._checked_at = self.now()
        """When a thread last handled socket events, or took over from a stalled leader."""
        self._watched_probe_at = -inf
        """The send time of the last probe for which `watch` was woken. It needs no lock."""

    # ---------------------------------------------------------------- Driver interface

    @property
    def core(self) -> ClientCore:
        """The state machine. Callers may read its plain attributes."""
        return self._connections.core

    @property
    def is_closed(self) -> bool:
        """Whether the client is closed."""
        return self._ending is not None

    def deadline(self, timeout_s: float) -> float:
        """Return the time `timeout_s` seconds from now, on the client's clock."""
        return self.now() + timeout_s

    def run(self, operation: BatchOperation, name: str = "") -> Awaitable[None]:
        """Run an operation, blocking until every key has an outcome."""
        if host.process_id() != self._process:  # called by a lock or iterator created before a fork
            raise WrongContext(_FORKED)
        if self._holds_lock():
            raise WrongContext(_NESTED)
        begin(operation, name, self.now())
        caller = CallingThread()
        operation.waiter = caller
        threads = self._threads
        # If this thread is already the leader, a signal handler has interrupted its call.
        is_nested = threads.leader_thread == caller.id
        try:
            threads.enqueue(operation)  # before the checks, so that a sender or `close` finds it
            if not threads.has_sender or is_nested or self._ending is not None:
                self._send_or_lead(operation, caller)
            while True:
                if threads.leader is operation:
                    self._lead(operation, caller)
                else:  # even if done, because this thread must wake the next one
                    self._follow(operation, caller)
                if operation.done and threads.leader is not operation:
                    break
            if is_nested:  # the call that was interrupted may have its answer by now
                self._sockets.wake_waiter()
        except BaseException:
            self._leave(operation)
            raise
        self._watch_new_probe()
        return _DONE

    def statistics(self) -> Statistics:
        """Return the current counters and connection states."""
        if self._holds_lock():
            raise WrongContext(_NESTED)
        self.catch_up()
        with self._lock:
            return self.core.statistics()

    def catch_up(self) -> None:
        """Handle messages that nodes have sent while there were no calls."""
        if self._holds_lock():  # called by a signal handler in the middle of a change
            return
        with self._lock:
            if self._ending is None:
                self._check_sockets()
        self._watch_new_probe()

    def sleep(self, seconds: float) -> Awaitable[Any]:
        """Sleep for the given number of seconds, or until the client is closed."""
        return self.new_event().wait(seconds) if seconds > 0 else _DONE

    def new_block(self) -> AbstractContextManager["_Uninterrupted"]:
        """Return a block that cannot be cancelled: threads cannot be interrupted."""
        return nullcontext(_Uninterrupted())

    def finish(self, function: Callable[[], Awaitable[None]], _limit_s: float) -> Awaitable[None]:
        """Call the function directly. The deadlines of its operations already limit the time."""
        return function()

    # ---------------------------------------------------------------- startup and shutdown

    def start(self, timeout_s: float) -> None:
        """Connect to the cluster.

        Raises:
            Unavailable: no node answered in time, or every one refused the handshake.
            Unauthorized: instead of `Unavailable`, if a node has rejected the credentials.
        """
        until = self.now() + timeout_s
        self._connections.carry_out()
        while True:
            with self._lock:
                self._check_sockets()
                connections = self._connections
            now = self.now()
            if connections.has_answered:
                until = min(until, now + OTHER_NODES_WAIT_S)
                if not connections.is_opening:
                    break
            if connections.is_refused or now >= until:
                break
            self._sockets.wait(min(until, connections.actions.wake_at))
        connections.check_answered(timeout_s)
        self.watch.start()

    def close(self) -> None:
        """Fail all operations in flight, reject new ones, and stop the background threads.

        If this is interrupted, the next call to `close` or `abandon` finishes the job.
        """
        if self._holds_lock():
            raise WrongContext(_NESTED)
        try:
            self._close()
        except BaseException:
            if self._ending is _Ending.CLOSED:
                self._ending = _Ending.HALF_CLOSED
            raise

    def _close(self) -> None:
        """Close the driver or finish an interrupted close. Do nothing in any other state."""
        with self._lock:
            if self._ending is None:
                self._end_session()
            elif self._ending is _Ending.HALF_CLOSED:
                self._ending = _Ending.CLOSED
                self._threads.submit_all(lambda _: None)  # the state machine may be inconsistent
                self._threads.start_over()  # fails both queued and in-flight operations
            else:
                return
            self._sockets.wake_waiter()
            self._sockets.close()
            self._runnable.wake_all()
        self.watch.end()
        self._background.end()

    def _end_session(self) -> None:
        """Reject new operations, fail those in flight, and disconnect from the nodes."""
        self._begin_change()
        self._ending = _Ending.CLOSED
        self._threads.submit_all(self.core.submit)  # so that they fail with the others
        self._threads.drop_leader()  # so that its thread is woken like the others
        self._connections.close(_CLOSED)
        self._end_change()

    def abandon(self) -> None:
        """Close the driver after its cache was garbage-collected, which can happen at any time."""
        if self._holds_lock():  # only in `_handle_idle_events`: callers keep the cache alive
            self._is_abandoned = True
        else:
            self.close()

    def forked(self) -> None:
        """Close silently in a forked process: the parent continues to use the session."""
        self._lock, self._holds_lock = _new_lock()  # a parent thread may hold the old lock
        self._ending = _Ending.FORKED
        self._sockets.close()

    # ---------------------------------------------------------------- state changes

    def _begin_change(self) -> None:
        """Begin a change under the lock. If the last one was interrupted, start a new session.

        Raises:
            Unavailable: the client is closed.
            WrongContext: the client belongs to the parent process.
        """
        if self._ending is not None:
            raise self._ending.error()
        if self._is_changing:
            self._replace_session()
        self._is_changing = True

    def _end_change(self, *, resigns: bool = False, wakes_next: bool = True) -> None:
        """End a change, and make sure that waiting threads have a leader that is aware of it.

        Args:
            resigns: whether this thread is the leader and gives up the lead.
            wakes_next: whether to wake the next runnable thread. If not, a running thread will.
        """
        threads = self._threads
        if resigns or threads.leader is None:
            is_leader_needed = threads.drop_leader()
            if is_leader_needed:
                threads.choose_leader()
        elif threads.polls_until is not None and (
            threads.leader.done
            or self._connections.actions.wake_at < threads.polls_until
            or self._sockets.has_changed
        ):
            self._sockets.wake_waiter()  # the leader's poll timeout or socket set is outdated
        self._is_changing = False
        if self._runnable and wakes_next:
            self._runnable.wake_next()

    def _replace_session(self) -> None:
        """Discard the session after an interrupted change, since its state is unknown."""
        assert self._is_changing, "if this is interrupted, too, the next change repeats it"
        self._threads.start_over()
        self._sockets.wake_waiter()
        self._sockets.close()
        old = self.core
        self._sockets, self._connections = self._new_session(members=old.members, home=old.home)

    # ---------------------------------------------------------------- socket events

    def _handle_events(self, events: list[Any]) -> None:
        """Handle socket events and due timers. A change must be in progress."""
        connections = self._connections
        self._sockets.handle(events, connections)
        now = self.now()
        self._checked_at = now
        if connections.actions.wake_at <= now or connections.core.calls.due_at <= now:
            connections.tick()

    def _check_sockets(self) -> None:
        """Handle pending events in a new change, unless a leader is already handling them."""
        self._begin_change()
        if self._threads.leader is None:
            self._handle_events(self._sockets.wait(AT_ONCE))
        self._end_change()

    def _watch_new_probe(self) -> None:
        """Wake `watch` once for each probe that is still unanswered when a call returns."""
        probed_at = self._connections.core.awaited_probe_at
        if probed_at > self._watched_probe_at:
            assert not self._holds_lock(), "a signal handler takes the locks in the opposite order"
            self._watched_probe_at = probed_at
            self.watch.wake()

    def _check_while_idle(self) -> float:
        """Handle events between calls, and return the seconds until the next check."""
        pause_s = max(IDLE_PAUSE_MIN_S, self._handle_idle_events())
        probe_age_s = self.now() - self.core.awaited_probe_at
        return min(pause_s, max(PROBE_PAUSE_MIN_S, PROBE_PAUSE_SHARE * probe_age_s))

    def _handle_idle_events(self) -> float:
        """Handle events unless a caller is doing so, and return the seconds until the next work."""
        lock = self._lock  # `forked` may replace the field
        if self._threads.leader is not None or not lock.acquire(blocking=False):
            return inf
        try:
            if self._ending is not None:
                return inf
            self._check_sockets()
            if self._connections.is_opening:
                return 0.0
            return self._connections.actions.wake_at - self.now()
        finally:
            lock.release()
            if self._is_abandoned:
                self.close()

    def _wait_for_nodes(self, deadline: float) -> None:
        """Wait briefly to find out whether an unreachable cluster is back.

        Without a thread to watch idle connections, as in uWSGI without `enable-threads`, nodes are
        not dialled between calls. A program that calls rarely would then never notice that the
        cluster is back.
        """
        assert self._threads.leader is None, "a leader would wait on the same sockets"
        connections = self._connections
        connections.carry_out()
        until = min(deadline, connections.dialled_at + UNREACHABLE_WAIT_S)
        while connections.core.all_away and connections.is_opening and self.now() < until:
            self._handle_events(self._sockets.wait(min(until, connections.actions.wake_at)))

    # ---------------------------------------------------------------- leading and following

    def _send_or_lead(self, operation: BatchOperation, caller: CallingThread) -> None:
        """Send an enqueued operation as the new leader, or directly if the leader is polling."""
        if not self.watch.is_running:
            self.watch.start()
        threads = self._threads
        with self._lock:
            self._begin_change()
            is_alone = not self._runnable
            if threads.leader is None:
                if self.now() - self._checked_at > CHECK_AFTER_S:
                    self._handle_events(self._sockets.wait(AT_ONCE))
                if self._connections.core.all_away:
                    self._wait_for_nodes(operation.deadline)
            # A signal handler cannot wait for the call that it interrupted, so it takes the lead.
            if threads.leader is None or threads.leader_thread == caller.id:
                self._take_lead(operation, answered=len(self._runnable))
            elif threads.polls_until is not None:
                threads.send(self._connections)
            # Runnable threads wake each other in turn, with the leader last. If two were awake at
            # once, the leader could send before the other had made its next request.
            self._end_change(wakes_next=is_alone or threads.polls_until is not None)

    def _take_lead(self, operation: BatchOperation, *, answered: int) -> None:
        """Make this thread the leader. `answered` is the number of threads just answered."""
        self._threads.lead(operation, self._connections, answered)
        self._sockets.has_changed = False  # the next poll uses the current socket set

    def _lead(self, operation: BatchOperation, caller: CallingThread) -> None:
        """Poll and gather for all threads, until the operation is complete or the lead is lost."""
        threads = self._threads
        while threads.leader is operation:
            events = None
            polls_until = threads.polls_until  # read once, since the lock is not held
            if polls_until is None:
                self._let_answered_run(caller)
            else:
                events = self._sockets.wait(AT_ONCE if operation.done else polls_until)
            with self._lock:
                if self._ending is not None and self._ending is not _Ending.FORKED:
                    threads.start_over()  # fails what an interrupted `close` has left in flight
                    return
                self._begin_change()
                caller.is_stalled = False
                if threads.leader is not operation:  # a signal handler ran, or the session is new
                    self._runnable.wake_all()
                    self._end_change()
                    continue
                answered = 0
                if events is not None:
                    threads.gather()
                    self._handle_events(events)
                    answered = len(self._runnable)
                if operation.done:
                    self._end_change(resigns=True)
                else:
                    self._take_lead(operation, answered=answered)
                    self._end_change()

    def _let_answered_run(self, leader: CallingThread) -> None:
        """Sleep until the answered threads have run; wake all of them if that takes too long."""
        patience_s = THREAD_SWITCH_S + THREAD_RUN_S * len(self._runnable)
        if not leader.wakeup.acquire(timeout=patience_s):
            self._runnable.wake_all()

    def _follow(self, operation: BatchOperation, caller: CallingThread) -> None:
        """Sleep until the operation completes or this thread must lead, then wake the next one."""
        latest = operation.deadline + WAKE_OVERDUE_S
        while not caller.wakeup.acquire(
            timeout=min(max(0.0, latest - self.now()), STALLED_AFTER_S)
        ):
            with self._lock:
                if self.now() >= latest or self._is_leader_stalled():
                    self._take_over(operation, caller)
                    return
        caller.is_stalled = False
        if self._threads.leader is operation:
            self._runnable.append(caller)  # the new leader gathers behind the answered threads
        self._runnable.wake_next()

    def _is_leader_stalled(self) -> bool:
        """Whether the leader or a woken thread is stalled, for example in a signal handler."""
        now = self.now()
        if now < self._checked_at + STALLED_AFTER_S or self._ending is not None:
            return False
        if self._runnable or self._threads.polls_until is None:
            return True  # waking and gathering are normally quick
        # A long poll is fine as long as there is nothing to do.
        is_tick_overdue = self._connections.actions.wake_at + STALLED_AFTER_S < now
        return is_tick_overdue or self._sockets.has_pending_events()

    def _take_over(self, operation: BatchOperation, caller: CallingThread) -> None:
        """Replace a stalled thread: wake the others, and lead if the operation is pending."""
        self._begin_change()
        caller.is_stalled = False
        if not operation.done:
            self._threads.mark_leader_stalled()
            self._checked_at = self.now()  # so that other followers do not take over, too
            self._take_lead(operation, answered=0)
        self._runnable.wake_all()
        self._end_change()

    def _leave(self, operation: BatchOperation) -> None:
        """Drop the operation of a caller that got an exception, and hand over its duties."""
        with self._lock:
            if self._ending is None:
                self._begin_change()
                if self._threads.withdraw(operation):
                    self.core.forget(operation)
                    self.core.calls.completed((operation,), self.now())
                self._end_change(resigns=self._threads.leader is operation)
            self._runnable.wake_all()  # this thread may have been due to wake the next one


class _Uninterrupted:
    """A `Block` for threads, which cannot be cancelled."""

    def cancel(self) -> None:
        """Do nothing. `LockLost` is raised at the end of the block instead."""
