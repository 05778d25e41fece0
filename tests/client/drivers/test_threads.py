"""The client for threads: leaders, followers, and interrupts."""

import gc
import itertools
import linecache
import os
import pickle
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from cluster.client.blocking import Cache, connect
from cluster.client.drivers import host
from cluster.client.drivers.on_threads import CHECK_AFTER_S
from cluster.client.machine.links import DIAL_BACKOFF_MAX_S
from cluster.client.machine.operation import BatchOperation
from cluster.core.messages.operations import Atomic, DirectWrite, Read, Write
from cluster.errors import InvalidValue, LockLost, Timeout, Unavailable, WrongContext
from tests.client.kit.fake_cluster import PATIENCE_S, mute
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.waiting import block_until

THREADS = 12
TURNS = 40
CLIENT = str(Path(sys.modules["cluster"].__file__).parent / "client")


@pytest.fixture
def town():
    with nodes_beside() as town:
        yield town


@pytest.fixture
def cache(town):
    with connect(*town.addresses, timeout=PATIENCE_S) as cache:
        yield cache


def only_mute_reads(message):
    """Leave reads of the key "mute" unanswered (None); answer the rest as usual."""
    return None if isinstance(message, Read) and b"mute" in message.keys else NotImplemented


def wait_until_at_rest(cache: Cache) -> None:
    """Wait until no request is open: late nodes may still have reads that others answered."""

    def is_at_rest() -> bool:
        statistics = cache.statistics()
        return not statistics.in_flight and not any(link.outstanding for link in statistics.links)

    block_until(is_at_rest)


def has_no_background_thread() -> bool:
    """Whether no client has a background thread."""
    return all(thread.name != "cluster.client" for thread in threading.enumerate())


@pytest.mark.slow
def test_threads_share_connections_and_lose_nothing(town, cache):
    writes, answers = itertools.count(1), {}

    def script(node, message):
        """End a connection now and then instead of answering; recognise retries, as real nodes
        do.
        """
        if isinstance(message, Write | DirectWrite) and next(writes) % 97 == 0:
            raise ValueError("ends the connection")
        if isinstance(message, Atomic):
            if message.request_id not in answers:
                answers[message.request_id] = node.answer(message)
            return answers[message.request_id]
        return NotImplemented

    for node in town.nodes:
        node.script = partial(script, node)

    def work(number: int) -> int:
        for turn in range(TURNS):
            cache.set(f"k{number}", turn)
            assert cache.get(f"k{number}") == turn
            cache.incr("all")
        return number

    with ThreadPoolExecutor(THREADS) as pool:
        assert sorted(pool.map(work, range(THREADS))) == list(range(THREADS))
    assert cache.get("all") == THREADS * TURNS
    assert next(writes) > 97, "else no connection has ended"
    wait_until_at_rest(cache)


def test_a_caller_whose_node_is_silent_does_not_hold_up_the_others(town, cache):
    for node in town.nodes:
        node.script = only_mute_reads
    with ThreadPoolExecutor(4) as pool:
        # The much longer timeout keeps "mute" and "k" out of one request, also in a retry.
        waiting = [pool.submit(cache.get, "mute", timeout=2 * PATIENCE_S) for _ in range(3)]
        block_until(lambda: len(town.requests(Read)) >= 3)
        for turn in range(20):
            cache.set("k", turn)
        assert cache.get("k") == 19
        assert not any(each.done() for each in waiting)
        cache.close()
        assert all(isinstance(each.exception(), Timeout) for each in waiting)


def test_closing_fails_those_who_wait_and_those_who_come(town):
    cache = connect(*town.addresses, timeout=PATIENCE_S)
    for node in town.nodes:
        node.script = mute
    with ThreadPoolExecutor(3) as pool:
        waiting = [pool.submit(cache.set, "k", 1, None, timeout=PATIENCE_S) for _ in range(3)]
        block_until(lambda: len(town.requests(Write)) >= 3)
        cache.close()
        for each in waiting:
            with pytest.raises(Timeout, match="the client is closed"):
                each.result()
    with pytest.raises(Unavailable, match="closed: connect again"):
        cache.get("k")
    cache.close()


@pytest.mark.slow
def test_a_forgotten_cache_closes_its_sockets(town):
    cache = connect(*town.addresses, timeout=PATIENCE_S)
    assert cache.set("k", 1)
    del cache
    gc.collect()  # an open socket would warn, which fails the test


@pytest.mark.slow
def test_after_a_pause_the_first_write_finds_what_was_closed_meanwhile(town, cache):
    cache.set("k", 0)
    for node in town.nodes[1:]:
        town.stop(node)
    lines = [cache._driver._sockets._by_address[address].sock for address in town.addresses[1:]]
    block_until(lambda: len(select.select(lines, (), (), 0)[0]) == len(lines))
    time.sleep(2 * CHECK_AFTER_S)  # longer than a look around is good for
    for number in range(20):
        cache.set(f"k{number}", number)
    assert cache.statistics().resent_writes == 0


@pytest.fixture
def clock(monkeypatch):
    """By how many seconds the client's clock is ahead: a list of one item, which the test
    changes.
    """
    ahead, now = [0.0], host.now()
    monkeypatch.setattr(host, "now", lambda: now + ahead[0])
    return ahead


def test_after_a_long_pause_connections_are_made_anew_at_once(town, clock):
    with connect(*town.addresses, timeout=PATIENCE_S) as cache:
        cache.set("k", 1)
        for _ in range(3):
            clock[0] += 3600
            assert cache.get("k") == 1
            assert cache.set("k", 1)
        assert cache.statistics().resent_writes == 0


@pytest.mark.parametrize("pause_s", [1, 5, 60])
def test_a_client_that_calls_rarely_reconnects_to_a_restarted_cluster(town, clock, pause_s):
    with connect(*town.addresses, timeout=PATIENCE_S) as cache:
        cache.set("k", 1)
        for node in town.nodes:
            town.stop(node)
        block_until(lambda: all(link.state != "up" for link in cache.statistics().links))
        clock[0] += pause_s
        for _ in range(3):
            with pytest.raises(Unavailable):
                cache.set("k", 2)
            clock[0] += pause_s
        for node, address in zip(town.nodes, town.addresses, strict=True):
            node.boot += 10
            town.open(node, address)
        clock[0] += pause_s + DIAL_BACKOFF_MAX_S
        assert cache.set("k", 3)


def test_a_client_that_is_made_long_before_it_is_used_works_at_its_first_call(town, clock):
    with connect(*town.addresses, required=False, timeout=PATIENCE_S) as cache:
        clock[0] += 3600
        assert cache.set("k", 1)


# ---------------------------------------------------------------- interruptions


def interrupt_soon(condition) -> threading.Thread:
    def interrupt():
        block_until(condition)
        time.sleep(0.02)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    thread = threading.Thread(target=interrupt)
    thread.start()
    return thread


@pytest.mark.slow
def test_ctrl_c_ends_a_call_that_waits_and_nothing_else(town, cache):
    for node in town.nodes:
        node.script = lambda m: None if isinstance(m, Read) else NotImplemented
    with ThreadPoolExecutor(1) as pool:
        other = pool.submit(cache.get, "other", timeout=1.0)
        interrupting = interrupt_soon(
            lambda: any(b"k" in message.keys for message in town.requests(Read))
        )
        with pytest.raises(KeyboardInterrupt):
            cache.get("k")
        interrupting.join()
        assert cache.set("k", 1)
        assert isinstance(other.exception(), Timeout), "it has waited on, and was led by nobody"
    wait_until_at_rest(cache)


may_be_noisy = pytest.mark.filterwarnings(
    "ignore:unclosed:ResourceWarning", "ignore:coroutine .* was never awaited:RuntimeWarning"
)
"""If a client is interrupted while it creates its sockets, Python closes them, and warns. It also
warns of a coroutine that never ran if a call is interrupted between its first two steps.
"""


class Interrupter:
    """Raises KeyboardInterrupt at a certain line of the client.

    It skips the lines at which a `with` block ends: no signal is handled between the last step of
    the block and the release of its lock, although a trace function is called there.
    """

    def __init__(self, at: int) -> None:
        self.left = at

    def __call__(self, frame, event, _argument):
        if not frame.f_code.co_filename.startswith(CLIENT):
            return None
        if event == "line":
            self.left -= 1
            line = linecache.getline(frame.f_code.co_filename, frame.f_lineno)
            if self.left <= 0 and not line.strip().startswith("with "):
                sys.settrace(None)
                raise KeyboardInterrupt
        return self


@pytest.mark.slow
@may_be_noisy
@pytest.mark.parametrize("start", range(10))
def test_wherever_a_call_is_interrupted_the_next_ones_work(town, cache, start):
    """A signal handler may raise an exception between any two steps, even halfway through a
    change.
    """
    hit = 0
    for at in range(1 + start * 7, 1200, 71):
        sys.settrace(Interrupter(at))
        try:
            cache.set("interrupted", at)  # this may still take effect after the next call
        except KeyboardInterrupt:
            hit += 1
        finally:
            sys.settrace(None)
        cache.set("k", -at, ttl=None, timeout=PATIENCE_S)
        assert cache.get("k") == -at
        wait_until_at_rest(cache)
    assert hit >= 3
    gc.collect()  # here, where their warnings are left out


@pytest.mark.slow
def test_wherever_close_is_interrupted_the_next_close_ends_sockets_and_threads(town):
    for at in itertools.count(1, 3):
        cache = connect(*town.addresses)
        cache.set("k", at)
        sockets = [each.sock for each in cache._driver._sockets._by_address.values()]
        sys.settrace(Interrupter(at))
        try:
            cache.close()
        except KeyboardInterrupt:
            pass
        else:
            break
        finally:
            sys.settrace(None)
        cache.close()
        assert {each.fileno() for each in sockets} == {-1}, f"interrupted at step {at}"
        block_until(lambda driver=cache._driver: not driver.watch.is_running)
    assert at > 30


IN_DOUBT_S = 5.0
"""A client that does not know whether it has taken a lock waits this long before it releases it."""


def take_lock(cache):
    with cache.lock("job", ttl=60, timeout=IN_DOUBT_S):
        pass


def load(cache):
    cache.delete("report")
    cache.get_or_load("report", lambda: 1, ttl=60)


@pytest.mark.swarm
@may_be_noisy
@pytest.mark.parametrize("use", [take_lock, load])
def test_wherever_a_lock_is_interrupted_nobody_goes_on_to_renew_it(town, use):
    hit = 0
    with connect(*town.addresses, timeout=IN_DOUBT_S) as cache:
        for at in range(40, 2500, 83):
            sys.settrace(Interrupter(at))
            try:
                use(cache)
            except KeyboardInterrupt:
                hit += 1
            finally:
                sys.settrace(None)
            for node in town.nodes:  # it would end by itself, but not so soon
                node.table.clear()
        assert hit >= 10
        block_until(has_no_background_thread)
    gc.collect()  # as above


def interrupted_here(function, *, after=False):
    """Return the function with a KeyboardInterrupt before or after each call in the main thread."""

    def call(*arguments):
        is_here = threading.current_thread() is threading.main_thread()
        if is_here and not after:
            raise KeyboardInterrupt
        result = function(*arguments)
        if is_here:
            raise KeyboardInterrupt
        return result

    return call


def set_until_interrupted(cache):
    """Set a key until this thread is interrupted. An awake thread would do the interrupted work.

    Later calls may send nothing, since the nodes no longer answer then.
    """
    driver = cache._driver
    while True:
        block_until(
            lambda: driver._threads.polls_until is not None and not driver._threads.has_sender
        )
        with suppress(Timeout):
            with pytest.raises(KeyboardInterrupt):
                cache.set("k", 2, ttl=None, timeout=0.5)
            return


def test_an_interrupt_fails_the_pending_writes_of_other_threads_with_timeout(town, cache):
    for node in town.nodes:
        node.script = mute
    with ThreadPoolExecutor(2) as pool:
        waiting = [pool.submit(cache.set, "k", 1, None, timeout=PATIENCE_S) for _ in range(2)]
        block_until(lambda: len(town.requests(Write)) >= 2)
        core = cache._driver.core
        core.flush = interrupted_here(core.flush, after=True)
        set_until_interrupted(cache)
        for each in waiting:
            with pytest.raises(Timeout, match="another thread was interrupted"):
                each.result()
    for node in town.nodes:
        node.script = None
    assert cache.set("k", 3)
    assert cache.get("k") == 3


def test_pending_writes_of_other_threads_end_despite_a_second_interrupt(town, cache, monkeypatch):
    """The second signal arrives while the client cleans up after the first one."""
    for node in town.nodes:
        node.script = mute
    driver = cache._driver
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(cache.set, "k", 1, None, timeout=PATIENCE_S)
        block_until(lambda: town.requests(Write) or town.requests(DirectWrite))
        with monkeypatch.context() as patched:
            patched.setattr(driver.core, "submit", interrupted_here(driver.core.submit))
            settle = interrupted_here(BatchOperation.set_same_outcome)
            patched.setattr(BatchOperation, "set_same_outcome", settle)
            set_until_interrupted(cache)
        for node in town.nodes:
            node.script = None
        assert cache.set("k", 3)
        with pytest.raises(Timeout, match="another thread was interrupted"):
            waiting.result(timeout=PATIENCE_S / 2)


@pytest.mark.slow
def test_a_signal_handler_may_call_while_its_thread_waits(town, cache):
    found = []
    for node in town.nodes:
        node.script = only_mute_reads
    cache.set("k", 1)
    before = signal.signal(signal.SIGUSR1, lambda *_: found.append(cache.get("k")))
    try:

        def send():
            block_until(lambda: town.requests(Read))
            with cache._driver._lock:  # the thread that waits is in the middle of nothing
                os.kill(os.getpid(), signal.SIGUSR1)

        sending = threading.Thread(target=send)
        sending.start()
        with pytest.raises(Timeout):
            cache.get("mute", timeout=2.0)
        sending.join()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert found == [1]


@pytest.mark.slow
@pytest.mark.parametrize("calls", [1, 5])
def test_while_a_signal_handler_runs_for_long_another_thread_leads(monkeypatch, town, cache, calls):
    for node in town.nodes:
        node.script = only_mute_reads
    is_signalled, is_served, served_during_handler = threading.Event(), threading.Event(), []
    driver = cache._driver
    poll = driver._sockets.wait

    def poll_with_signal(until):
        """Let the signal come while the first leader waits, and so does not hold the lock."""
        if not driver._holds_lock() and not is_signalled.is_set():
            is_signalled.set()
            signal.raise_signal(signal.SIGUSR1)
        return poll(until)

    monkeypatch.setattr(driver._sockets, "wait", poll_with_signal)

    def call():
        assert is_signalled.wait(PATIENCE_S)
        for number in range(calls):
            cache.set(f"k{number}", number)
            assert cache.get(f"k{number}") == number
        is_served.set()

    def wait_in_handler(*_):
        served_during_handler.append(is_served.wait(PATIENCE_S / 2))

    before = signal.signal(signal.SIGUSR1, wait_in_handler)
    calling = threading.Thread(target=call)
    try:
        calling.start()
        with pytest.raises(Timeout):
            cache.get("mute", timeout=2.0)
        calling.join()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert served_during_handler == [True]
    assert cache.set("k", 1)


def test_a_call_in_the_middle_of_another_one_is_refused(cache):
    flush = cache._driver.core.flush

    def nested(*arguments):
        cache._driver.core.flush = flush
        with pytest.raises(WrongContext, match="in the middle of another call"):
            cache.get("k")
        return flush(*arguments)

    cache._driver.core.flush = nested
    assert cache.set("k", 1)


# ---------------------------------------------------------------- other kinds of programs


@pytest.mark.slow
def test_a_lock_that_is_lost_is_told_at_the_end(town, cache):
    held = cache.lock("job", ttl=6)  # it is looked at every 2 s, and would end after 6
    lock = held.__enter__()
    assert lock.is_held
    for node in town.nodes:
        node.table.clear()
    block_until(lambda: not lock.is_held)
    with pytest.raises(LockLost, match="somebody deleted it"):
        held.__exit__(None, None, None)
    block_until(has_no_background_thread)


def test_a_loader_that_is_async_is_refused(cache):
    async def load():
        raise AssertionError("never awaited")

    with pytest.raises(InvalidValue, match="is an async function: pass a synchronous function"):
        cache.get_or_load("k", load)
    with pytest.raises(InvalidValue, match="is async: pass a synchronous function"):
        cache.update("k", lambda _: load())
    assert cache.get("k") is None


def test_a_client_is_no_argument_for_another_process(cache):
    with pytest.raises(TypeError, match="connect in each"):
        pickle.dumps(cache)


GEVENT = """
import sys
from gevent import monkey
monkey.patch_all()
import gevent
from cluster.client.blocking import connect

cache = connect(*sys.argv[1:], timeout=60)
turns = []

def work(number):
    for turn in range(20):
        cache.incr("all")
        turns.append(number)

gevent.joinall([gevent.spawn(work, number) for number in range(10)], raise_error=True)
assert cache.get("all") == 200
changes = sum(one != other for one, other in zip(turns, turns[1:]))
assert changes > 50, f"greenlets waited for each other: {turns}"
with cache.lock("job"), gevent.Timeout(0.3, False):
    with cache.lock("job"):
        raise AssertionError("two holders")
assert cache.get("all") == 200
cache.close()
print("fine")
"""


@pytest.mark.slow
def test_a_program_that_is_patched_by_gevent(town):
    command = [sys.executable, "-W", "ignore", "-c", GEVENT, *town.addresses]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == ("fine\n", 0), done.stderr


def test_the_first_call_connects_if_no_node_is_required(town):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))  # and the port stays reserved meanwhile
        away = f"127.0.0.1:{unused.getsockname()[1]}"
        with (
            connect(away, required=False, timeout=PATIENCE_S) as cache,
            pytest.raises(Unavailable, match="refused"),
        ):
            cache.get("k")
    with connect(*town.addresses, required=False, timeout=PATIENCE_S) as cache:
        assert cache.set("k", 1)
