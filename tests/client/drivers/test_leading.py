"""Threads that share a client, in rare interleavings that the tests force."""

import math
import select
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster.client.blocking import connect
from cluster.client.drivers.leader_followers import CallingThread
from cluster.client.drivers.plain_sockets import PlainSockets
from cluster.client.machine.trace_context import ASKED_IN
from cluster.core.messages.operations import Read, Write
from cluster.errors import Timeout, WrongContext
from tests.client.kit.fake_cluster import PATIENCE_S
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.waiting import block_until


@pytest.fixture
def town():
    with nodes_beside() as town:
        yield town


@pytest.fixture
def cache(town):
    with connect(*town.addresses, timeout=PATIENCE_S) as cache:
        assert cache.set("k", 1)
        yield cache


def before_once(monkeypatch, driver, name, happens):
    """Call a function before the next call of a method, and only then."""
    method = getattr(driver, name)

    def call(*arguments):
        monkeypatch.setattr(driver, name, method)
        happens(*arguments)
        return method(*arguments)

    monkeypatch.setattr(driver, name, call)


def test_a_signal_right_after_the_lock_was_taken_finds_that_it_is_taken(monkeypatch, cache):
    refused = []

    def handler():
        with pytest.raises(WrongContext, match="in the middle of another call"):
            cache.get("k")
        refused.append(True)

    before_once(monkeypatch, cache._driver, "_begin_change", handler)
    assert cache.get("k") == 1
    assert refused


def test_a_client_that_is_closed_just_before_its_caller_waits_says_so(monkeypatch, town, cache):
    for node in town.nodes:
        node.script = lambda message: None if isinstance(message, Read) else NotImplemented
    before_once(monkeypatch, cache._driver, "_lead", lambda *_: cache.close())
    with pytest.raises(Timeout, match="the client is closed"):
        cache.get("k")


def test_a_leader_returns_after_an_interrupted_close(monkeypatch, cache):
    driver = cache._driver

    def interrupt(*_):
        raise KeyboardInterrupt

    def close_halfway(*_):
        before_once(monkeypatch, driver._threads, "submit_all", interrupt)
        with pytest.raises(KeyboardInterrupt):
            driver.close()
        monkeypatch.setattr(driver, "_lead", None)  # fail at a second call, rather than loop

    before_once(monkeypatch, driver, "_lead", close_halfway)
    with pytest.raises(Timeout, match="whether this took effect is unknown"):
        cache.set("k", 2)


def test_a_signal_handler_that_closes_during_close_returns_at_once(monkeypatch, cache):
    """If it ended the threads, too, it would wait for locks that its own thread holds."""
    ends = []
    end = cache._driver.watch.end

    def end_with_a_signal():
        ends.append(len(ends))
        if len(ends) == 1:
            cache.close()
        end()

    monkeypatch.setattr(cache._driver.watch, "end", end_with_a_signal)
    cache.close()
    assert ends == [0]


def test_a_leader_whose_signal_handler_forks_does_not_lead_in_the_child(monkeypatch, cache):
    driver = cache._driver

    def become_child(*_):
        driver.watch.end()
        driver.forked()
        monkeypatch.setattr(driver, "_lead", None)  # fail at a second call, rather than loop

    before_once(monkeypatch, driver, "_lead", become_child)
    with pytest.raises(WrongContext, match="after the fork"):
        cache.get("k")


def test_a_thread_answered_before_it_leads_leaves_the_lead_to_others(monkeypatch, cache):
    driver = cache._driver
    lead = driver._lead

    def answered(operation, caller):
        """Complete the operation first, as another thread may do after the caller's last check."""
        monkeypatch.setattr(driver, "_lead", lead)
        with driver._lock:
            driver.core.forget(operation)
            operation.set_same_outcome(range(1), Timeout("another thread says so"))
            operation.done = True
            driver._threads.complete(operation)
        lead(operation, caller)

    monkeypatch.setattr(driver, "_lead", answered)
    with pytest.raises(Timeout, match="another thread says so"):
        cache.get("k")
    assert driver._threads.leader is None
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(cache.get, "k").result() == 1


def test_a_call_that_a_signal_handler_has_read_the_answer_of_is_woken(monkeypatch, cache):
    """Otherwise it would wait on the sockets for an answer that was already read."""
    driver = cache._driver
    woken = []

    def handler(operation, _):
        while not operation.done:
            cache.get("k")
        woken.extend(select.select([driver._sockets._bell], [], [], 0)[0])

    before_once(monkeypatch, driver, "_lead", handler)
    assert cache.get("k") == 1
    assert woken


def test_a_signal_handler_does_not_wait_for_the_lead_of_its_own_thread(monkeypatch, cache):
    """The thread was chosen as the leader, and a signal came before it began."""
    driver = cache._driver
    found = []

    def handler(operation, _):
        with driver._lock:
            driver._threads.drop_leader()
            driver._threads.choose_leader()
        assert driver._threads.leader is operation
        with monkeypatch.context() as patched:
            patched.setattr(driver, "_follow", None)
            found.append(cache.get("k"))

    before_once(monkeypatch, driver, "_lead", handler)
    assert cache.get("k") == 1
    assert found == [1]


def test_a_value_that_no_thread_can_load_anew_is_served_as_it_is(monkeypatch, cache):
    cache.set("old", 1, ttl=60)

    def no_thread(*_):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(cache._driver, "start_soon", no_thread)
    for _ in range(2):
        found = cache.get_or_load("old", lambda: 2, ttl=1, stale=600)  # 540 s of them have passed
        assert found == 1


def test_a_wait_without_a_deadline_returns_when_woken():
    sockets = PlainSockets()
    try:
        sockets.wake_waiter()
        assert sockets.wait(math.inf) == []
    finally:
        sockets.close()


def test_each_request_belongs_to_the_trace_of_its_own_caller(town, cache):
    """Another thread, which is traced too, may send the request."""

    def work(number):
        ASKED_IN.set(b"%024d" % number)
        for _ in range(10):
            cache.get(f"k{number}")

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
    found = {(key, each.trace) for each in town.requests(Read) for key in each.keys}
    assert found >= {(b"k%d" % number, b"%024d" % number) for number in range(8)}
    assert len(found - {(b"k", b"")}) == 8


def test_a_thread_that_is_sending_also_sends_the_request_of_a_newcomer(monkeypatch, cache):
    driver = cache._driver
    ask, asking = driver._send_or_lead, []

    def counted(operation, caller):
        asking.append(operation.keys)
        ask(operation, caller)

    monkeypatch.setattr(driver, "_send_or_lead", counted)
    with ThreadPoolExecutor(1) as pool:
        others = []

        def comes(*_):
            others.append(pool.submit(cache.set, "other", 2))
            block_until(lambda: driver._threads._unsent)

        before_once(monkeypatch, driver._sockets, "send", comes)
        cache.set("one", 1)
        assert others[0].result(timeout=PATIENCE_S)
    assert asking == [[b"one"]]
    assert cache.get("other") == 2


def test_the_writes_of_threads_that_wait_together_share_a_request(monkeypatch, town, cache):
    driver = cache._driver
    count = len(town.nodes) + 1  # so two of them go to the same node
    with ThreadPoolExecutor(count) as pool:
        others = []

        def come(*_):
            others.extend(pool.submit(cache.set, f"k{number}", number) for number in range(count))
            block_until(lambda: len(driver._threads._unsent) == count)

        before_once(monkeypatch, driver._sockets, "send", come)
        cache.set("one", 1)
        assert all(each.result(timeout=PATIENCE_S) for each in others)
    assert max(len(request.keys) for request in town.requests(Write)) > 1


def test_an_answered_thread_is_woken_even_if_its_predecessor_does_not_wake_it(town, cache):
    driver = cache._driver
    for node in town.nodes:
        node.script = lambda m: (
            None if isinstance(m, Read) and b"mute" in m.keys else NotImplemented
        )
    with ThreadPoolExecutor(2) as pool:
        # The much longer timeout keeps "mute" and "k" out of one request, also in a retry.
        leading = pool.submit(cache.get, "mute", timeout=2 * PATIENCE_S)
        block_until(lambda: town.requests(Read))
        absent = [CallingThread() for _ in range(2)]
        driver._runnable.extend(absent)
        assert pool.submit(cache.get, "k").result(timeout=PATIENCE_S / 2) == 1
        assert not any(each.wakeup.locked() for each in absent)
        cache.close()
        assert isinstance(leading.exception(), Timeout)


def test_a_new_leader_does_not_wake_threads_that_are_waking_each_other(monkeypatch, cache):
    """Otherwise two would run at a time, and the leader would send before the last one has its
    request.
    """
    driver, awake = cache._driver, []
    in_line = [CallingThread() for _ in range(3)]
    driver._runnable.extend(in_line)
    before_once(
        monkeypatch,
        driver,
        "_lead",
        lambda *_: awake.extend(not each.wakeup.locked() for each in in_line),
    )
    assert cache.get("k") == 1
    assert awake == [False] * 3
    assert not any(each.wakeup.locked() for each in in_line), "nobody else has come to wake them"
