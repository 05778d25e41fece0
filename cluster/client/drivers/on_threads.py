"""The driver for programs without an event loop: the calling threads work on the sockets.

If several threads are calling, one of them, the leader, waits on the sockets for all. When answers
arrive, their threads run one after the other, since Python runs only one thread at a time: each
woken thread wakes the next. Many of them soon make another request. So the leader runs after them,
and sends their new requests together: requests in one frame cost the nodes a fraction of the work.
A thread that calls while the leader waits on the sockets sends its request itself. The leader stays
leader until it has its own answer. Then another waiting thread takes over, as it does if a signal
handler keeps the leader busy for long.

One lock guards all state, and no thread holds it while it waits.

While there are no calls, `IdleWatch` checks the sockets every second. After a pause the next caller
first handles the events since then: nodes may have closed their connections.

Ctrl-C, or any other exception of a signal handler, may be raised between any two steps. If it
interrupts a change of the state, it is unknown how much of the change was done. The next caller
notices this by `_owner`, and starts again with a new session. Callers whose requests were in flight
get `Timeout`.
"""

import threading
from collections import deque
from collections.abc import Awaitable, Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from types import MappingProxyType
from typing import Any, Final, TypeVar

from cluster.client.drivers import host
from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.background import CHECK_EVERY_S, Background, IdleWatch
from cluster.client.drivers.client_connections import ClientConnections
from cluster.client.drivers.plain_sockets import PlainSockets
from cluster.client.machine.call_log import begin
from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.statistics import Statistics
from cluster.core.membership.home import Home
from cluster.errors import Timeout, Unavailable, WrongContext
from cluster.wire.codec import CodecName

R = TypeVar("R")

CHECK_AFTER_S: Final = 0.05
"""Seconds since the last check of the sockets after which a caller checks them before it sends."""

OTHER_NODES_WAIT_S: Final = 0.25
"""Seconds that a client waits for connections to further nodes after the first has answered."""

GATHERED_FROM: Final = 2
"""With at least this many answers at a time, their threads may make further requests before the
leader sends.
"""

TURN_S: Final = 0.0002
THREAD_SWITCH_S: Final = 0.005
"""How many seconds the leader waits for these threads: `TURN_S` for each, plus `THREAD_SWITCH_S`,
the time for which a Python thread may delay the others.
"""

UNREACHABLE_WAIT_S: Final = 0.25
"""Seconds after dialling for which a call waits for a node while none can be reached."""

WAKE_OVERDUE_S: Final = 1.0
"""Seconds after its deadline at which a caller that was not woken continues by itself."""

STALLED_AFTER_S: Final = 0.25
"""Seconds without any progress, although there is work, after which a leader counts as stalled."""

_CLOSED: Final = "the client is closed"
_FORKED: Final = (
    "this belongs to the process that this one was forked off from: begin it after the fork"
)


class _Caller:
    """A thread that waits for an operation."""

    __slots__ = ("is_stalled", "thread", "turn")

    def __init__(self) -> None:
        self.thread = threading.get_ident()
        self.is_stalled = False
        """Whether another thread had to take over as leader. This one does not lead again before it
        continues.
        """
        self.turn = threading.Lock()
        """Released when the thread can continue: its operation is complete, or it is the new
        leader.
        """
        self.turn.acquire()


class _Done:
    """An awaitable that is already complete."""

    def __await__(self) -> Generator[None, None, None]:
        return
        yield


_DONE: Final = _Done()


class ThreadsDriver:
    """Runs a `ClientCore` in the threads of its callers; see `Driver`.

    Args:
        seeds: addresses to dial first.
        codec: format of frames.
        access: how the client encrypts connections and identifies itself.
        members: addresses of the nodes by id, as the parent process knew them.
        home: the cluster of the parent process.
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
        self._seeds, self._codec, self._access = seeds, codec, access
        self._background: Final = Background()
        self.new_event: Final = self._background.new_event
        self.start_soon: Final = self._background.start_soon
        self._closed = ""
        """Why the client is closed; empty: it is open."""
        self._is_forked = False
        self._process: Final = host.process_id()
        self._lock: Any = threading.RLock()  # which knows its owner
        self._owner = 0
        """The thread that is changing the state. If it does not hold the lock, its change was
        interrupted.
        """
        self._asked: deque[BatchOperation] = deque()
        """Operations that another thread will send."""
        self._waiting: dict[BatchOperation, None] = {}
        """Operations that the machine has, in the order of their arrival."""
        self._turns: deque[threading.Lock] = deque()
        """Locks of the threads that can continue, but were not woken yet."""
        self._leader: BatchOperation | None = None
        """The operation of the leader, which waits on the sockets for all."""
        self._leader_thread = 0
        """Id of the leader's thread; 0: there is no leader."""
        self._is_gathering = False
        """Whether a thread is about to send the operations in `_asked`."""
        self._waits_until: float | None = None
        """Until when the leader waits on the sockets; None: it does not wait there."""
        self._checked_at = self.now()
        self._sockets, self._connections = self._new_connections(members, home)
        self.watch: Final = IdleWatch(self._check_while_idle)
        """Its thread checks idle connections while there are no calls."""
        self._is_abandoned = False
        """Whether the cache was garbage-collected during a change of the state."""

    # ---------------------------------------------------------------- what a cache asks for

    @property
    def core(self) -> ClientCore:
        """The machine; callers may read its plain attributes."""
        return self._connections.core

    @property
    def is_closed(self) -> bool:
        """Whether the client is closed."""
        return bool(self._closed)

    def deadline(self, timeout_s: float) -> float:
        """Return the time `timeout_s` seconds from now, on the client's clock."""
        return self.now() + timeout_s

    def run(self, operation: BatchOperation, name: str = "") -> Awaitable[None]:
        """Run an operation; returns when every key has its outcome."""
        if host.process_id() != self._process:  # a lock or an iterator from before a fork
            raise WrongContext(_FORKED)
        self._refuse_nesting()
        begin(operation, name, self.now())
        operation.waiter = caller = _Caller()
        is_nested = self._leader_thread == caller.thread  # called by a signal handler
        try:
            self._asked.append(operation)
            if is_nested or self._closed or not self._is_gathering:
                self._ask(operation, caller)
            while True:
                if self._leader is operation:
                    self._lead(operation, caller)
                else:
                    self._follow(operation, caller)
                if operation.done and self._leader is not operation:
                    break
            if is_nested:  # the call that was interrupted may have its answer by now
                self._sockets.wake_waiter()
        except BaseException:
            self._leave(operation)
            raise
        return _DONE

    def statistics(self) -> Statistics:
        """Return the current counters and connection states."""
        self._refuse_nesting()
        self.catch_up()
        with self._lock:
            return self.core.statistics()

    def catch_up(self) -> None:
        """Handle messages that nodes have sent while there were no calls."""
        if self._lock._is_owned():  # noqa: SLF001 - see below
            return
        with self._lock:
            if not self._closed:
                self._begin()
                self._handle_missed_events()
                self._end()

    def sleep(self, seconds: float) -> Awaitable[Any]:
        """Wait for some seconds, or until the client is closed."""
        return self.new_event().wait(seconds) if seconds > 0 else _DONE

    def new_block(self) -> AbstractContextManager["_Uninterrupted"]:
        """Return a block that cannot be cancelled: threads cannot be interrupted."""
        return nullcontext(_Uninterrupted())

    def finish(self, function: Callable[[], Awaitable[None]], _limit_s: float) -> Awaitable[None]:
        """Call a function; the deadlines of its operations limit the time."""
        return function()

    # ---------------------------------------------------------------- beginning and end

    def start(self, timeout_s: float) -> None:
        """Connect to the cluster.

        Raises:
            Unavailable: no node answered in time, or every one refused the handshake.
        """
        until = self.now() + timeout_s
        self._connections.carry_out()
        while True:
            with self._lock:
                connections = self._begin()
                self._handle_missed_events()
                self._end()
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
        """Fail all operations in flight, accept no more, and end the background threads."""
        self._refuse_nesting()
        with self._lock:
            if self._closed:
                return
            connections = self._begin()
            self._closed = f"{_CLOSED}: connect again"
            self._take_asked()
            self._leader = None
            connections.close(_CLOSED)
            self._sockets.wake_waiter()
            self._end()
            self._sockets.close()
            self._wake_all()
        self.watch.end()
        self._background.end()

    def abandon(self) -> None:
        """Close after the cache was garbage-collected, which may happen at any step."""
        if self._lock._is_owned():  # noqa: SLF001 - by `_check_while_idle`: callers have the cache
            self._is_abandoned = True
        else:
            self.close()

    def forked(self) -> None:
        """Close silently in a forked process: the parent continues to use the session."""
        self._lock = threading.RLock()  # a thread of the parent may have held the old one
        self._owner = 0
        self._is_forked = True
        self._closed = _FORKED
        self._sockets.close()

    # ---------------------------------------------------------------- one thread at a time

    def _refuse_nesting(self) -> None:
        """Raise an error if a signal handler or destructor calls in the middle of another call."""
        if self._lock._is_owned():  # noqa: SLF001 - as in Condition
            raise WrongContext(
                "this client was called in the middle of another call of the same thread, as by a "
                "signal handler: let the handler only take a note, and call later"
            )

    def _begin(self) -> ClientConnections:
        """Begin a change of the state; the lock must be held."""
        if self._closed:
            raise (WrongContext if self._is_forked else Unavailable)(self._closed)
        if self._owner:
            self._start_new_session()
        self._owner = threading.get_ident()
        return self._connections

    def _end(self, *, passes_on: bool = True) -> None:
        """End a change, and wake the leader on the sockets if it has to wait for something else.

        Args:
            passes_on: whether to wake the next thread that can continue; if not, a running one
                will.
        """
        if self._leader is None:
            self._choose_leader()
        until, wake_at = self._waits_until, self._connections.actions.wake_at
        if until is not None and (wake_at < until or self._sockets.has_changed):
            self._sockets.wake_waiter()
        self._owner = 0
        if passes_on and self._turns:
            self._next_turn()

    def _handle_events(self, happened: list[Any]) -> None:
        """Handle events of the sockets, and timers that are due."""
        connections = self._connections
        self._sockets.handle(happened, connections)
        self._checked_at = now = self.now()
        if connections.actions.wake_at <= now or connections.core.calls.due_at <= now:
            connections.tick()

    def _handle_missed_events(self) -> None:
        """Handle everything that has happened while there were no calls."""
        if self._leader is None:
            self._handle_events(self._sockets.wait(0.0))

    def _check_while_idle(self) -> float:
        """Handle events while there are no calls; returns the seconds until the next check."""
        lock = self._lock
        if self._leader is not None or not lock.acquire(blocking=False):
            return CHECK_EVERY_S
        try:
            if self._closed:
                return CHECK_EVERY_S
            connections = self._begin()
            self._handle_missed_events()
            self._end()
            return 0.0 if connections.is_opening else connections.actions.wake_at - self.now()
        finally:
            lock.release()
            if self._is_abandoned:
                self.close()

    def _new_connections(
        self, members: Mapping[str, tuple[str, ...]], home: Home | None
    ) -> tuple[PlainSockets, ClientConnections]:
        """Make the connections with their sockets; they are dialled at the first operation.

        Before that no thread would handle their events.
        """
        sockets = PlainSockets(self._access.tls)
        self.dial, self.send, self.hang_up = sockets.dial, sockets.send, sockets.hang_up
        return sockets, ClientConnections(
            self._seeds,
            self._codec,
            host.new_random(),
            self.now,
            self,
            self._access,
            members=members,
            home=home,
        )

    def _wait_for_nodes(self, connections: ClientConnections, until: float) -> None:
        """Wait a moment to find out whether an unreachable cluster is back.

        If no thread can watch idle connections, as in uWSGI without `enable-threads`, no node is
        dialled between calls. Without this wait, programs that rarely call would never notice that
        the cluster is back.
        """
        connections.carry_out()
        until = min(until, connections.dialled_at + UNREACHABLE_WAIT_S)
        while connections.core.all_away and connections.is_opening and self.now() < until:
            self._handle_events(self._sockets.wait(min(until, connections.actions.wake_at)))

    def _start_new_session(self) -> None:
        """Start a new session after an interrupted change, since the state is unknown."""
        self._leader, self._leader_thread, self._waits_until = None, 0, None
        self._is_gathering = False
        if self._asked and self._asked[0] in self._waiting:  # it was being moved
            self._asked.popleft()
        while self._waiting:  # each stays listed until it is done, as this may be interrupted, too
            operation = next(iter(self._waiting))
            why = Timeout(
                "another thread was interrupted while it worked on the connections that all share; "
                "whether this took effect is unknown: read it back or repeat it"
            )
            operation.set_same_outcome(range(len(operation.keys)), why)
            operation.done = True
            self._turns.append(operation.waiter.turn)
            del self._waiting[operation]
        self._wake_all()
        self._sockets.wake_waiter()
        self._sockets.close()
        self._sockets, self._connections = self._new_connections(self.core.members, self.core.home)

    # ---------------------------------------------------------------- one thread waits for all

    def _ask(self, operation: BatchOperation, caller: _Caller) -> None:
        """Send an operation, and become the leader if there is none."""
        if not self.watch.is_running:
            self.watch.start()
        with self._lock:
            connections = self._begin()
            has_line = bool(self._turns)
            if self._leader is None:
                if self.now() - self._checked_at > CHECK_AFTER_S:
                    self._handle_missed_events()
                if connections.core.all_away:
                    self._wait_for_nodes(connections, operation.deadline)
            if (
                self._leader is None or self._leader_thread == caller.thread
            ):  # such as in a signal handler
                self._leader, self._leader_thread = operation, caller.thread
                self._prepare(caller, answered=len(self._turns))
            elif self._waits_until is not None:
                self._send_asked()
            # Threads that can continue wake each other, and the leader last. If two were awake at a
            # time, the leader would send before the other one has made its next request.
            self._end(passes_on=not has_line or self._waits_until is not None)

    def _take_asked(self) -> None:
        """Pass the waiting operations to the machine."""
        asked, waiting, submit = self._asked, self._waiting, self._connections.core.submit
        while asked:
            operation = asked[0]
            waiting[operation] = None  # listed at any time, even if this is interrupted
            asked.popleft()
            submit(operation)

    def _send_asked(self) -> None:
        """Send the waiting operations, and those that other threads add meanwhile."""
        self._is_gathering = True
        while self._is_gathering:
            if self._asked:
                self._take_asked()
                self._connections.carry_out()
            self._is_gathering = False  # from now on callers send by themselves
            if self._asked:
                self._is_gathering = True

    def _prepare(self, caller: _Caller, *, answered: int) -> None:
        """Queue the leader behind the answered threads; if there are too few of them, send now."""
        self._is_gathering, self._waits_until = True, None
        if answered >= GATHERED_FROM:
            self._turns.append(caller.turn)
            return
        self._send_asked()
        self._waits_until, self._sockets.has_changed = self._connections.actions.wake_at, False

    def _lead(self, operation: BatchOperation, caller: _Caller) -> None:
        """Wait on the sockets for all threads, until the leader's own operation is complete."""
        while self._leader is operation:
            happened, answered = None, 0
            if self._waits_until is not None:
                happened = self._sockets.wait(0.0 if operation.done else self._waits_until)
            elif not caller.turn.acquire(timeout=THREAD_SWITCH_S + TURN_S * len(self._turns)):
                self._wake_all()
            with self._lock:
                if self._closed:
                    return
                self._begin()
                caller.is_stalled = False
                if self._leader is operation:
                    if happened is not None:
                        self._is_gathering, self._waits_until = True, None
                        self._handle_events(happened)
                        answered = len(self._turns)
                    if operation.done:
                        self._leader = None
                    else:
                        self._prepare(caller, answered=answered)
                else:  # after a signal handler: other threads may still wait to be woken
                    self._wake_all()
                self._end()

    def _follow(self, operation: BatchOperation, caller: _Caller) -> None:
        """Wait until the operation is complete, or this thread becomes the leader."""
        latest = operation.deadline + WAKE_OVERDUE_S
        while not caller.turn.acquire(timeout=min(max(0.0, latest - self.now()), STALLED_AFTER_S)):
            with self._lock:
                if self.now() < latest and not self._is_leader_stalled():
                    continue
                self._begin()  # the leader has left, or does something else
                caller.is_stalled = False
                if not operation.done:
                    if self._leader is not None:
                        self._leader.waiter.is_stalled = True
                    self._leader, self._leader_thread = operation, caller.thread
                    self._checked_at = self.now()
                    self._prepare(caller, answered=0)
                self._wake_all()
                self._end()
                return
        caller.is_stalled = False
        if self._leader is operation:
            self._turns.append(caller.turn)  # after the threads that were answered
        self._next_turn()

    def _is_leader_stalled(self) -> bool:
        """Whether a thread that others wait for is stalled, for instance in a signal handler."""
        now = self.now()
        if now < self._checked_at + STALLED_AFTER_S or self._closed:
            return False
        is_to_act = bool(self._turns) or self._waits_until is None
        return (
            is_to_act
            or self._connections.actions.wake_at + STALLED_AFTER_S < now
            or self._sockets.has_pending_events()
        )

    def _next_turn(self) -> None:
        """Wake the next thread that can continue."""
        while self._turns:
            try:
                self._turns.popleft().release()
            except (IndexError, RuntimeError):  # another thread was faster, or it is awake
                continue
            return

    def _wake_all(self) -> None:
        """Wake all threads that can continue, if it is not certain that each one wakes the next."""
        while self._turns:
            self._next_turn()

    def _choose_leader(self) -> None:
        """Make the thread that called last the leader: it will probably wait longest.

        It also sends the waiting operations.
        """
        self._is_gathering = False
        self._leader, self._leader_thread, self._waits_until = None, 0, None
        if not (self._asked or self._waiting):
            return
        able = (each for each in self._latest_first() if not each.waiter.is_stalled)
        self._leader = next(able, None)
        if self._leader is not None:
            caller = self._leader.waiter
            self._is_gathering, self._leader_thread = True, caller.thread
            self._turns.appendleft(caller.turn)

    def _latest_first(self) -> Iterator[BatchOperation]:
        """Return all operations whose callers wait, the latest first."""
        yield from reversed(self._asked)
        yield from reversed(self._waiting)

    def _leave(self, operation: BatchOperation) -> None:
        """Drop the operation of a caller that leaves before it is complete."""
        with self._lock:
            if not self._closed:
                connections = self._begin()
                if operation in self._asked:
                    self._asked.remove(operation)
                elif operation in self._waiting:
                    del self._waiting[operation]
                    connections.core.forget(operation)
                    connections.core.calls.completed((operation,), self.now())
                if self._leader is operation:
                    self._leader = None
                self._end()
            self._wake_all()  # this thread may have had to wake the next one

    # ---------------------------------------------------------------- what the connections ask for

    def complete(self, operation: BatchOperation) -> None:
        """Wake the caller of a completed operation."""
        self._waiting.pop(operation, None)
        if operation is not self._leader:
            self._turns.append(operation.waiter.turn)
        else:  # perhaps completed by another thread
            self._sockets.has_changed = True


class _Uninterrupted:
    """A `Block` that a thread runs, which cannot be cancelled."""

    def cancel(self) -> None:
        """Do nothing: the error is raised at the end of the block."""
