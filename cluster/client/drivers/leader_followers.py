"""The pattern Leader/Followers for threads that share a client: which one sends, leads, runs next.

One calling thread, the *leader*, waits on the sockets for all. The others sleep on a lock each.

    no leader   the next caller becomes the leader
    gathering   the leader is about to send, so other callers only queue their operations
    polling     the leader waits on the sockets, so another caller sends its operation itself

When answers arrive, their threads run one after the other, since Python runs only one thread at a
time: each woken thread wakes the next. Many of them soon make another request. So the leader runs
after them, and sends their new requests together: requests in one frame cost the nodes a fraction
of the work. The leader gathers and polls in turn until it has its own answer. Then another waiting
thread takes over, as it does if a signal handler keeps the leader busy for long.

This module has no sockets and no clock, and never waits; `on_threads` does that.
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
"""With at least this many answers at a time, their threads may make further requests before the
leader sends.
"""

_INTERRUPTED: Final = (
    "another thread was interrupted while it was using the shared connections; whether this took "
    "effect is unknown: read it back or repeat it"
)


class CallingThread:
    """The thread that waits for an operation, as the `waiter` of that operation."""

    __slots__ = ("id", "is_stalled", "wakeup")

    def __init__(self) -> None:
        self.id = threading.get_ident()
        self.is_stalled = False
        """Whether another thread had to take the lead from it, and it has not run since."""
        self.wakeup = threading.Lock()
        """The thread sleeps on this lock until its operation is complete, or it has to lead."""
        self.wakeup.acquire()


class WakeQueue(deque[CallingThread]):
    """The threads that can continue, but were not woken yet. It needs no lock."""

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
        """Wake all threads, for when it is not certain that each one wakes the next."""
        while self:
            self.wake_next()


class LeaderFollowers:
    """The operations whose threads wait, and the leader among them.

    Any thread may call `enqueue` and read the attributes at any time. The other methods need the
    driver's lock. If one of them is interrupted, `start_over` has to be the next.

    No operation is left unsent, because of the order of two steps on each side. A caller enqueues
    its operation and then reads `has_sender`. A sender clears `has_sender` and then reads the
    queue. So at least one of the two notices the other.

    Args:
        runnable: gets the threads that can continue.
    """

    def __init__(self, runnable: WakeQueue) -> None:
        self.leader: BatchOperation | None = None
        """The operation of the leader; None: there is no leader."""
        self.leader_thread = 0
        """The id of the leader's thread; 0: there is no leader."""
        self.polls_until: float | None = None
        """Until when the leader waits on the sockets; None: it gathers, or there is no leader."""
        self.has_sender = False
        """Whether a thread is certain to send an operation that is enqueued now."""
        self._runnable: Final = runnable
        self._unsent: Final = deque[BatchOperation]()
        """Operations that the machine does not have yet."""
        self._submitted: Final[dict[BatchOperation, None]] = {}
        """Operations that the machine has, in the order of their arrival."""
        self.enqueue: Final = self._unsent.append
        """Add a new operation in one atomic step. Without `has_sender`, its caller must send it."""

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
        """Pass the enqueued operations to the machine."""
        unsent = self._unsent
        while unsent:
            operation = unsent[0]
            self._submitted[operation] = None  # first, so that an interruption cannot lose it
            unsent.popleft()
            submit(operation)

    def complete(self, operation: BatchOperation) -> None:
        """Let the thread of a completed operation continue. The leader notices that by itself."""
        self._submitted.pop(operation, None)
        if operation is not self.leader:
            self._runnable.append(operation.waiter)

    def withdraw(self, operation: BatchOperation) -> bool:
        """Drop the operation of a thread that leaves; returns whether the machine still has it."""
        if operation in self._unsent:
            self._unsent.remove(operation)
        elif operation in self._submitted:
            del self._submitted[operation]
            return True
        return False

    def start_over(self) -> None:
        """Drop the leader and fail the submitted operations, since their machine is discarded.

        Unsent operations stay for the next machine. This may be interrupted and called again.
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
        """Make or keep the thread of an operation the leader, and decide how it waits next.

        If enough threads were just `answered`, the leader gathers: it queues up behind them, to
        send their next requests together. Otherwise it sends now, and then polls.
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
        """Note that the leader has left the sockets: it or its successor sends what is enqueued."""
        assert self.leader is not None, "else callers would rely on a sender that does not exist"
        self.has_sender = True
        self.polls_until = None

    def mark_leader_stalled(self) -> None:
        """Keep the present leader, if there is one, from being chosen again before it has run."""
        if self.leader is not None:
            self.leader.waiter.is_stalled = True

    def drop_leader(self) -> bool:
        """Leave the threads without a leader; returns whether any of them still waits."""
        self.has_sender = False
        self.leader = None
        self.leader_thread = 0
        self.polls_until = None
        return bool(self._unsent or self._submitted)

    def choose_leader(self) -> None:
        """Give the lead to the thread that called last, since it will probably wait longest.

        That thread is woken before all others. Stalled threads are passed over.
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
