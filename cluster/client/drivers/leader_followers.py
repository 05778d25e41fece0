"""The Leader/Followers pattern, which decides which of the threads sharing a client does the I/O.

One calling thread, the *leader*, polls the sockets for all. The others each sleep on a lock.

    no leader   the next caller becomes the leader
    gathering   the leader is about to send, so other callers only queue their operations
    polling     the leader waits on the sockets, so another caller sends its operation itself

When answers arrive, their threads run one after another, since Python runs only one thread at a
time: each woken thread wakes the next. Many of them soon make another request, so the leader runs
last and sends the new requests together. Requests that share a frame are much cheaper for the
nodes. The leader alternates between gathering and polling until its own answer arrives, and then
another waiting thread takes over. That also happens if a signal handler stalls the leader.

This module has no sockets or clock, and never blocks. Those parts are in `on_threads`.
"""

import threading
from collections import deque
from collections.abc import Callable
from itertools import chain
from typing import Final

from cluster.client.drivers.client_connections import ClientConnections
from cluster.client.machine.operation import BatchOperation
from cluster.errors import Timeout

GATHERED_FROM: Final = 2
"""The leader gathers before it sends if at least this many threads were answered at once."""

_INTERRUPTED: Final = (
    "another thread was interrupted while it was using the shared connections; whether this took "
    "effect is unknown: read it back before you retry"
)


class CallingThread:
    """A thread that is waiting for an operation, stored as the operation's `waiter`."""

    __slots__ = ("id", "is_stalled", "wakeup")

    def __init__(self) -> None:
        self.id = threading.get_ident()
        self.is_stalled = False
        """Whether this thread lost the lead because it stalled, and has not run since."""
        self.wakeup = threading.Lock()
        """The thread sleeps on this lock until its operation completes or it becomes leader."""
        self.wakeup.acquire()


class WakeQueue(deque[CallingThread]):
    """Threads that are ready to continue but have not been woken yet. The queue needs no lock."""

    __slots__ = ()

    def wake_next(self) -> None:
        """Wake the first thread that is still asleep; that thread will wake the next one."""
        while self:
            try:
                self.popleft().wakeup.release()
            except IndexError:  # another thread has just emptied the queue
                continue
            except RuntimeError:  # the thread was queued twice, and is awake already
                continue
            return

    def wake_all(self) -> None:
        """Wake all threads. Use this when they cannot be relied on to wake each other."""
        while self:
            self.wake_next()


class LeaderFollowers:
    """Tracks the operations that threads are waiting for, and which thread is the leader.

    Any thread may call `enqueue` and read the attributes at any time. The other methods require the
    driver's lock. If one of them is interrupted, `start_over` must be called next.

    No operation is left unsent. A caller enqueues its operation and then reads `has_sender`, while
    a sender clears `has_sender` and then reads the queue, so at least one notices the other.

    Args:
        runnable: the queue for threads that are ready to continue.
    """

    def __init__(self, runnable: WakeQueue) -> None:
        self.leader: BatchOperation | None = None
        """The leader's operation, or None if there is no leader."""
        self.leader_thread = 0
        """The leader's thread id, or 0 if there is no leader."""
        self.polls_until: float | None = None
        """When the leader's poll times out. None if it is gathering or there is no leader."""
        self.has_sender = False
        """Whether a thread is certain to send an operation that is enqueued now."""
        self._runnable: Final = runnable
        self._unsent: Final = deque[BatchOperation]()
        """Operations that have not been submitted to the state machine yet."""
        self._submitted: Final[dict[BatchOperation, None]] = {}
        """Submitted operations, in order of arrival."""
        self.enqueue: Final = self._unsent.append
        """Add an operation atomically. Unless `has_sender` is set, the caller must send it."""

    # ---------------------------------------------------------------- operations

    def send(self, connections: ClientConnections) -> None:
        """Send the enqueued operations, and those that other threads add meanwhile."""
        self.has_sender = False
        while self._unsent:
            self.has_sender = True
            self.submit_all(connections.core.submit)
            connections.carry_out()
            self.has_sender = False

    def submit_all(self, submit: Callable[[BatchOperation], None]) -> None:
        """Submit the enqueued operations to the state machine."""
        unsent = self._unsent
        while unsent:
            operation = unsent[0]
            self._submitted[operation] = None  # first, so that an interruption cannot lose it
            unsent.popleft()
            submit(operation)

    def complete(self, operation: BatchOperation) -> None:
        """Queue the operation's thread for waking, unless it is the leader, which checks itself."""
        self._submitted.pop(operation, None)
        if operation is not self.leader:
            self._runnable.append(operation.waiter)

    def withdraw(self, operation: BatchOperation) -> bool:
        """Drop an abandoned operation, and return whether the state machine still has it."""
        if operation in self._unsent:
            self._unsent.remove(operation)
        elif operation in self._submitted:
            del self._submitted[operation]
            return True
        return False

    def start_over(self) -> None:
        """Drop the leader and fail the submitted operations, as their state machine is discarded.

        Unsent operations are kept for the next one. If interrupted, this can safely be repeated.
        """
        self.drop_leader()
        if self._unsent and self._unsent[0] in self._submitted:  # `submit_all` was moving it
            self._unsent.popleft()
        for operation in list(self._submitted):
            operation.set_same_outcome(range(len(operation.keys)), Timeout(_INTERRUPTED))
            operation.done = True
            self._runnable.append(operation.waiter)
            del self._submitted[operation]  # last, so that a second interruption cannot lose it
        self._runnable.wake_all()

    # ---------------------------------------------------------------- the leader

    def lead(
        self, operation: BatchOperation, connections: ClientConnections, answered: int
    ) -> None:
        """Make the operation's thread the leader, and decide whether it gathers or polls next.

        If enough threads were just `answered`, the leader gathers: it queues behind them so that it
        can send their next requests together. Otherwise it sends now and then polls.
        """
        self.leader = operation
        self.leader_thread = operation.waiter.id
        if answered >= GATHERED_FROM:
            self.gather()
            self._runnable.append(operation.waiter)
        else:
            self.send(connections)
            self.polls_until = connections.actions.wake_at

    def gather(self) -> None:
        """Enter the gathering state, in which the leader or its successor will send the queue."""
        assert self.leader is not None, "else callers would rely on a sender that does not exist"
        self.has_sender = True
        self.polls_until = None

    def mark_leader_stalled(self) -> None:
        """Prevent the current leader, if any, from being chosen again until it has run."""
        if self.leader is not None:
            self.leader.waiter.is_stalled = True

    def drop_leader(self) -> bool:
        """Clear the leader, and return whether any operation is still pending."""
        self.has_sender = False
        self.leader = None
        self.leader_thread = 0
        self.polls_until = None
        return bool(self._unsent or self._submitted)

    def choose_leader(self) -> None:
        """Make the most recent caller the leader, since it will probably wait the longest.

        That thread is woken first. Stalled threads are skipped.
        """
        assert self.leader is None, "there is one leader at a time"
        unsent = self._unsent.copy()  # other threads may enqueue during the loop
        for operation in chain(reversed(unsent), reversed(self._submitted)):
            caller = operation.waiter
            if not caller.is_stalled:
                self.leader = operation
                self.leader_thread = caller.id
                self.gather()
                self._runnable.appendleft(caller)
                return
