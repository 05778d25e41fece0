"""`LeaderFollowers` alone. One thread plays all callers, so each order of steps is certain."""

import sys
from contextlib import suppress
from types import SimpleNamespace

import pytest

from cluster.client.drivers.leader_followers import CallingThread, LeaderFollowers, WakeQueue
from cluster.client.machine.operation import ReadOperation
from cluster.core.types import Level
from cluster.errors import Timeout

WAKE_AT = 5.0


class Callers:
    """Threads, with connections that only note the operations that they get."""

    def __init__(self):
        self.runnable = WakeQueue()
        self.threads = LeaderFollowers(self.runnable)
        self.sent = []
        self.connections = SimpleNamespace(
            core=SimpleNamespace(submit=self.sent.append),
            actions=SimpleNamespace(wake_at=WAKE_AT),
            carry_out=lambda: None,
        )

    def call(self):
        operation = ReadOperation(Level.ONE, 10.0, [b"k"])
        operation.waiter = CallingThread()
        self.threads.enqueue(operation)
        return operation

    def lead(self, operation):
        self.threads.lead(operation, self.connections, len(self.runnable))


@pytest.fixture
def callers():
    return Callers()


def is_awake(operation):
    return not operation.waiter.wakeup.locked()


def run_with_step(function, at, step):
    """Call `function`, and call `step` before the `at`-th line that `LeaderFollowers` executes.

    Returns whether so many lines were executed.
    """
    lines = 0

    def trace(frame, event, _argument):
        nonlocal lines
        if event == "line" and frame.f_globals["__name__"] == LeaderFollowers.__module__:
            lines += 1
            if lines == at:
                step()
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        with suppress(KeyboardInterrupt):
            function()
    finally:
        sys.settrace(before)
    return lines >= at


def interrupt():
    raise KeyboardInterrupt


def test_a_leader_sends_and_polls_unless_it_can_gather_behind_answered_threads(callers):
    threads = callers.threads
    leader, *others = (callers.call() for _ in range(3))
    callers.lead(leader)
    assert callers.sent == [leader, *others]
    assert (threads.polls_until, threads.has_sender) == (WAKE_AT, False)
    for operation in others:
        threads.complete(operation)
    callers.lead(leader)
    assert (threads.polls_until, threads.has_sender) == (None, True)
    assert list(callers.runnable) == [each.waiter for each in (*others, leader)]


def test_the_lead_goes_to_the_last_caller_that_is_not_stalled(callers):
    _, second, third = (callers.call() for _ in range(3))
    callers.lead(third)
    callers.threads.mark_leader_stalled()
    assert callers.threads.drop_leader()
    callers.threads.choose_leader()
    assert callers.threads.leader is second
    assert list(callers.runnable) == [second.waiter]


def test_a_thread_that_is_queued_twice_does_not_use_up_the_turn_of_the_next(callers):
    first, second = (callers.call() for _ in range(2))
    callers.runnable.extend([first.waiter, first.waiter, second.waiter])
    callers.runnable.wake_next()
    assert not is_awake(second)
    callers.runnable.wake_next()
    assert is_awake(second)


def test_only_a_submitted_operation_has_to_be_withdrawn_from_the_machine(callers):
    submitted = callers.call()
    callers.lead(submitted)
    assert not callers.threads.withdraw(callers.call())
    assert callers.threads.withdraw(submitted)
    assert not callers.threads.drop_leader()


def test_a_caller_that_relies_on_a_sender_at_any_line_is_served():
    def play(at):
        callers = Callers()
        leader = callers.call()
        relying = []

        def arrive():
            operation = callers.call()
            if callers.threads.has_sender:
                relying.append(operation)

        run_with_step(lambda: callers.lead(leader), at, arrive)
        assert set(relying) <= set(callers.sent)
        return len(relying)

    assert sum(map(play, range(1, 30))) > 5


def test_after_two_interruptions_each_operation_fails_or_is_sent_for_the_first_time():
    def play(first_at, second_at):
        callers = Callers()
        operations = [callers.call() for _ in range(2)]
        was_hit = run_with_step(lambda: callers.lead(operations[0]), first_at, interrupt)
        run_with_step(callers.threads.start_over, second_at, interrupt)
        callers.threads.start_over()
        sent_later = []
        callers.threads.submit_all(sent_later.append)
        for operation in operations:
            if operation in sent_later:
                assert operation not in callers.sent
                assert not operation.done
            else:
                assert isinstance(operation.error, Timeout)
                assert is_awake(operation)
        return was_hit

    hits = [play(first, second) for first in range(1, 30) for second in range(1, 40)]
    assert hits[0]
    assert not hits[-1], "every line was tried"


def test_a_caller_may_arrive_at_any_line_while_a_leader_is_chosen():
    for at in range(1, 15):
        callers = Callers()
        callers.call()
        callers.call().waiter.is_stalled = True
        run_with_step(callers.threads.choose_leader, at, callers.call)
        assert callers.threads.leader is not None
