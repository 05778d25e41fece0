"""Locks: one holder at a time, growing tokens, and holders that have died."""

import linecache
import random
import sys
from contextlib import nullcontext
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from actors.testing import virtual
from cluster.client import Lock, blocking
from cluster.client.drivers import background
from cluster.client.drivers.background import result_of
from cluster.client.methods import lease as lease_module
from cluster.client.methods import lock as lock_module
from cluster.client.methods.lease import Lease
from cluster.client.methods.lock import LockBlock, hold
from cluster.client.methods.lock_line import LockLine
from cluster.client.methods.retry_pauses import Waiting
from cluster.core.messages.operations import Atomic, AtomicKind
from cluster.core.storage import record as rec
from cluster.errors import (
    Contended,
    InvalidKey,
    InvalidValue,
    LockLost,
    Timeout,
    Unavailable,
    WrongContext,
)
from tests.client.kit.fake_cluster import NODES, everywhere, in_time, mute, run_in, wall_ms_now
from tests.kit.waiting import until

STAMP = b"\x80" * 16
"""The stamp of every write to the fake keys in this file."""


@pytest.mark.slow
@everywhere()
async def test_one_holder_at_a_time_and_rising_tokens(town):
    tokens = []
    inside = 0

    async def work(cache):
        nonlocal inside
        async with cache.lock("invoices", ttl=5) as lock:
            inside += 1
            assert inside == 1
            assert isinstance(lock, Lock)
            tokens.append(lock.token)
            await trio.sleep(0.002)
            inside -= 1

    async with town.connect() as cache, trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(work, cache)
    assert len(set(tokens)) == 10
    assert tokens == sorted(tokens)
    assert list(map(str, tokens)) == sorted(map(str, tokens))


@everywhere()
async def test_data_of_the_same_name_is_another_key(town):
    async with town.connect() as cache:
        await cache.set("user:1", 1)
        async with cache.lock("user:1"):
            assert await cache.get("user:1") == 1
            assert await cache.get("user:1:lock") is not None
        assert await cache.get("user:1:lock") is None


@everywhere()
async def test_it_is_held_until_its_block_ends_and_no_longer(town):
    async with town.connect() as cache:
        async with cache.lock("job", ttl=60) as lock:
            assert lock.is_held
        assert not lock.is_held
        with pytest.raises(ZeroDivisionError):
            async with cache.lock("job", ttl=60) as lock:
                raise ZeroDivisionError
        assert not lock.is_held


@everywhere()
async def test_a_lock_held_past_the_timeout_raises_contended(town):
    async with town.connect() as cache, cache.lock("job", ttl=60):
        with pytest.raises(Contended, match="the lock was held by others"):
            async with cache.lock("job", ttl=60, timeout=0.1):
                raise AssertionError("two holders")


class Interrupter:
    """A trace function that raises at the `at`-th executed line of some files, as a signal may.

    It skips the lines at which a `with` block ends: Python handles no signal between the last step
    of the block and the call of `__exit__`.
    """

    def __init__(self, at, files):
        self.left, self.files = at, files

    def __call__(self, frame, event, _argument):
        if frame.f_code.co_filename not in self.files:
            return None
        if event == "line":
            self.left -= 1
            line = linecache.getline(frame.f_code.co_filename, frame.f_lineno)
            if self.left <= 0 and not line.strip().startswith(("with ", "async with ")):
                sys.settrace(None)
                raise TimeLimit
        return self


class TimeLimit(Exception):
    """An exception as some programs raise it in their SIGALRM handler."""


class Alone:
    """A driver without an event loop, and a cluster that holds one lock."""

    is_closed = False
    time = 0.0

    def __init__(self):
        self.rng, self.core, self.held = random.Random(1), SimpleNamespace(all_away=False), None
        self.core.calls = Mock()

    def now(self):
        return self.time

    def deadline(self, timeout_s):
        return self.time + timeout_s

    async def decide(self, _key, kind, *, body=b"", condition=b"", **_options):
        """Return (stamp, None) if the operation is done, else (b"", the held record or None)."""
        if kind == AtomicKind.ADD and self.held is None:
            self.held = body
            return STAMP, None
        if kind != AtomicKind.ADD and condition in (self.held, b"\0" + STAMP):
            self.held = body or None
            return STAMP, None
        return b"", rec.make(STAMP, self.held) if self.held else None

    async def sleep(self, seconds):
        self.time += seconds

    def new_event(self):
        return Mock()

    def start_soon(self, function, *arguments):
        if not arguments:  # nothing renews the lock here
            result_of(function())

    def new_block(self):
        return nullcontext(Mock())

    async def finish(self, function, _limit_s):
        await function()


def block_of(driver):
    """Return the block of a lock, as `Cache.lock` does."""

    def new():
        lease = Lease(driver.decide, driver, b"job:lock", ttl_s=60.0, call_timeout_s=1.0)
        line = LockLine(driver.decide, Mock(), driver, b"job:lock:next:lock")
        return hold("job", lease, line, lambda: Waiting(driver, 1.0), driver)

    return LockBlock(new)


def test_a_second_block_is_refused_and_does_not_release_the_first():
    driver = Alone()
    block = blocking._Block(None, block_of(driver))  # as a module may keep it for all threads
    with block:
        with pytest.raises(
            WrongContext, match=r"a lock object can be used only once: call `cache.lock\("
        ):
            block.__enter__()
        assert driver.held is not None
    assert driver.held is None


def test_each_call_of_a_decorated_function_takes_the_lock():
    driver, seen = Alone(), []

    @block_of(driver)
    async def job():
        seen.append(driver.held is not None)

    for _ in range(2):
        result_of(job())
        assert driver.held is None
    assert seen == [True, True]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited:RuntimeWarning")
@pytest.mark.parametrize(
    ("module", "also_at_the_end"),
    [(lock_module, True), (lease_module, True), (background, False), (blocking, False)],
)
def test_wherever_a_signal_handler_raises_the_lock_is_free_and_the_exception_its_callers(
    module, also_at_the_end
):
    """The moment just before the `__exit__` of a `with` block cannot be protected."""

    def use(driver):
        with blocking._Block(None, block_of(driver)):
            assert driver.held is not None
            if not also_at_the_end:
                sys.settrace(None)

    for at in count(1):
        driver = Alone()
        sys.settrace(Interrupter(at, [module.__file__]))
        try:
            use(driver)
        except TimeLimit:
            assert driver.held is None, f"interrupted at line {at} of those that run"
        else:
            break
        finally:
            sys.settrace(None)
    assert at > 5, "several lines were interrupted before a run got through"


@pytest.mark.slow
@in_time
async def test_it_is_renewed_while_the_block_runs(town):
    async with town.client("a") as one, town.client("b") as other:
        async with one.lock("job", ttl=3) as lock:
            await trio.sleep(60)
            renewals = [m for m in town.requests(Atomic) if m.kind == AtomicKind.REPLACE]
            with pytest.raises(Contended, match="the lock was held by others") as why:
                async with other.lock("job", ttl=3, timeout=2):
                    raise AssertionError("two holders")
            assert why.value.executed is False
        assert 55 <= len(renewals) <= 65, "one for each third of the ttl"
        async with other.lock("job", ttl=3, timeout=2) as later:
            assert later.token > lock.token


@pytest.mark.slow
@in_time
async def test_the_lock_of_a_client_that_is_gone_ends_by_itself(town):
    async with town.client("a") as one, town.client("b") as other:
        lost = trio.Event()

        async def hold():
            try:
                async with one.lock("job", ttl=5):
                    await trio.sleep_forever()
            except LockLost as error:
                assert "could not be renewed in time" in str(error)  # noqa: PT017
                lost.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(hold)
            await until(lambda: any("job:lock" in str(key) for key in town.nodes[0].table))
            town.network.kill("a")
            killed_at = trio.current_time()
            async with other.lock("job", ttl=5):
                assert lost.is_set(), "its holder knew before"
                assert 3 < trio.current_time() - killed_at < 6


@in_time
async def test_the_block_is_cancelled_when_somebody_deletes_the_lock(town):
    async with town.client("a") as cache:
        went_on = False

        async def work():
            nonlocal went_on
            async with cache.lock("job", ttl=3):
                await cache.delete("job:lock")
                await trio.sleep(10)
                went_on = True

        with pytest.raises(LockLost, match="was lost before its block ended: somebody deleted"):
            await work()
        assert not went_on


@in_time
async def test_it_is_told_at_the_end_if_nobody_was_there_to_be_cancelled(town):
    async with town.client("a") as cache:
        with pytest.raises(LockLost, match="somebody deleted it"):
            async with cache.lock("job"):
                town.nodes[0].table.clear()


@in_time
async def test_it_is_told_at_the_end_if_the_process_stood_still_until_then(town):
    """The lock could not be renewed, and no checkpoint raised the error earlier."""
    async with town.client("a") as cache:
        with pytest.raises(LockLost, match="it expired because"):
            async with cache.lock("job", ttl=2):
                trio.lowlevel.current_clock()._now += 10


@in_time
async def test_a_block_that_outlasts_its_client_is_cancelled_at_once(town):
    taken = trio.Event()

    async def work(cache):
        async with cache.lock("job", ttl=60):
            taken.set()
            await trio.sleep_forever()

    async def hold(cache):
        with pytest.raises(LockLost, match="its client was closed"):
            await work(cache)

    async with trio.open_nursery() as nursery:
        async with town.client("a") as cache:
            nursery.start_soon(hold, cache)
            await taken.wait()
        closed_at = trio.current_time()
    assert trio.current_time() - closed_at < 1


@in_time
async def test_a_stranger_cannot_release_it(town):
    """A client that has lost the lock does not release that of the next holder."""
    async with town.client("a") as one, town.client("b") as other, trio.open_nursery() as nursery:
        taken, over = trio.Event(), trio.Event()

        async def take_next():
            async with other.lock("job", ttl=3):
                taken.set()
                await over.wait()

        async def lose():
            async with one.lock("job", ttl=30):
                await one.delete("job:lock")
                nursery.start_soon(take_next)
                await taken.wait()

        with pytest.raises(LockLost):
            await lose()
        assert await other.get("job:lock") is not None
        over.set()


class Ledger:
    """A resource guarded by a lock, as in the docs."""

    def __init__(self):
        self.highest = b""
        self.invoices = []

    def append(self, invoice, token):
        if token < self.highest:
            raise PermissionError("a later holder of the lock has written")
        self.highest = token
        self.invoices.append(invoice)


@pytest.mark.slow
@in_time
async def test_a_holder_that_wakes_up_late_is_refused_by_its_token(town):
    async with town.client("a") as one, town.client("b") as other, trio.open_nursery() as nursery:
        ledger, refused = Ledger(), trio.Event()

        async def stand_still():
            with pytest.raises(LockLost):
                await write_late()
            refused.set()

        async def write_late():
            async with one.lock("invoices", ttl=2) as lock:
                ledger.append(1, lock.token)
                with trio.CancelScope(shield=True):  # it does not notice that it is cancelled
                    await trio.sleep(10)
                with pytest.raises(PermissionError):
                    ledger.append(2, lock.token)

        nursery.start_soon(stand_still)
        await until(lambda: ledger.invoices)
        town.network.kill("a")
        async with other.lock("invoices", ttl=2) as lock:
            ledger.append(3, lock.token)
            ledger.append(4, lock.token)
        await refused.wait()
        assert ledger.invoices == [1, 3, 4]


@everywhere()
async def test_an_exception_in_the_block_propagates_and_releases_the_lock(town):
    async with town.connect() as cache:
        with pytest.raises(ZeroDivisionError):
            async with cache.lock("job"):
                raise ZeroDivisionError
        assert await cache.get("job:lock") is None, "it is free"


@in_time
async def test_a_cancelled_block_frees_it(town):
    async with town.client("a") as cache:
        with trio.move_on_after(1) as scope:
            async with cache.lock("job"):
                await trio.sleep_forever()
        assert scope.cancelled_caught
        assert await cache.get("job:lock") is None


@in_time
async def test_an_exception_in_a_cancelled_block_is_not_lost(town):
    async def clean_up_badly(cache):
        async with cache.lock("job"):
            try:
                await trio.sleep_forever()
            finally:
                raise ZeroDivisionError

    async with town.client("a") as cache:
        with trio.move_on_after(1), pytest.raises(ZeroDivisionError):
            await clean_up_badly(cache)
        assert await cache.get("job:lock") is None


@in_time
async def test_a_caller_cancelled_while_acquiring_leaves_the_lock_free(town):
    """The node has taken the lock, and the answer is still on its way."""
    async with town.client("a") as cache:
        held = []

        def script(message):
            """Execute an ADD but send no answer; answer other requests as usual."""
            if isinstance(message, Atomic) and message.kind == AtomicKind.ADD:
                held.append(town.nodes[0].answer(message))
                return None
            return NotImplemented

        for node in town.nodes:
            node.script = script
        with trio.move_on_after(0.5):
            async with cache.lock("job"):
                raise AssertionError("nobody said that it is ours")
        assert held
        assert await cache.get("job:lock") is None


@in_time
async def test_an_attempt_whose_answer_was_lost_is_found_again(town):
    async with town.client("a", timeout=1) as cache:
        lost = []

        def script(message):
            """Execute the first ADD but send no answer; answer other requests as usual."""
            if isinstance(message, Atomic) and message.kind == AtomicKind.ADD and not lost:
                lost.append(town.nodes[0].answer(message))
                return None
            return NotImplemented

        for node in town.nodes:
            node.script = script
        async with cache.lock("job", ttl=60) as lock:
            assert lost[0].stamps == [lock.token]
            assert trio.current_time() < 3
        assert await cache.get("job:lock") is None


class Slow:
    """A key with slow answers, the driver of a client, and a lease of the key."""

    def __init__(self, *delays_s):
        self.rng, self.now = random.Random(1), trio.current_time
        self.delays_s, self.ends_at, self.kinds = list(delays_s), 0.0, []
        self.lease = Lease(self.decide, self, b"job", ttl_s=2.0, call_timeout_s=5.0)

    async def decide(self, _key, kind, *, ttl, **_options):
        self.kinds.append(kind)
        self.ends_at = trio.current_time() + ttl
        await trio.sleep(self.delays_s.pop(0))
        return STAMP, None


@virtual()
async def test_a_lock_that_is_nearly_over_when_it_is_told_is_renewed_before_it_is_used():
    slow = Slow(3.0, 0.1)
    assert await slow.lease.try_take()
    assert slow.kinds == [AtomicKind.ADD, AtomicKind.REPLACE]
    assert slow.lease.is_held
    assert trio.current_time() < slow.ends_at


@virtual()
async def test_acquiring_times_out_if_replies_take_longer_than_the_lease():
    slow = Slow(3.0, 3.0, 0.0)
    with pytest.raises(Timeout, match="the nodes take longer to respond than the lease of 2 s"):
        await slow.lease.try_take()
    assert not slow.lease.is_held


@pytest.mark.slow
@in_time
async def test_it_survives_a_while_without_answers(town):
    """The block would raise `LockLost` if the lock did not survive."""
    async with town.client("a", timeout=1) as cache, cache.lock("job", ttl=10):
        await trio.sleep(1)
        for node in town.nodes:
            node.script = lambda message: None if isinstance(message, Atomic) else NotImplemented
        await trio.sleep(5)
        for node in town.nodes:
            node.script = None
        await trio.sleep(30)


@in_time
async def test_without_a_node_it_is_unavailable(town):
    async with town.client("a") as cache:
        for node in town.nodes:
            town.stop(node)
        with pytest.raises(Unavailable):
            async with cache.lock("job", timeout=5):
                raise AssertionError("the lock was granted without a node")


@everywhere()
async def test_bad_arguments(town):
    async with town.connect() as cache:
        for ttl in (None, 0, 0.5, "10"):
            with pytest.raises(InvalidValue):
                cache.lock("job", ttl=ttl)
        with pytest.raises(InvalidValue):
            cache.lock("job", timeout=0)
        with pytest.raises(InvalidKey):
            cache.lock("")
        with pytest.raises(InvalidKey):
            cache.lock("n" * 1020)


@in_time
async def test_while_no_node_can_be_reached_nobody_waits_for_a_lock(town):
    async with town.client("a") as cache:
        for node in town.nodes:
            town.stop(node)
        for most_s in (2.5, 0.001):  # at first a request was under way
            before = trio.current_time()
            with pytest.raises(Unavailable, match="no node can be reached"):
                async with cache.lock("invoices", timeout=60):
                    pytest.fail("locked")
            assert trio.current_time() - before <= most_s


@pytest.mark.slow
@in_time
async def test_waiting_for_a_lock_raises_when_the_client_is_closed(town):
    told_at = []

    async def wait(cache):
        with pytest.raises(Unavailable, match="the client is closed"):
            async with cache.lock("job", timeout=60):
                pytest.fail("locked")
        told_at.append(trio.current_time())

    async with town.client("a") as one, one.lock("job"), trio.open_nursery() as nursery:
        async with town.client("b") as other:
            nursery.start_soon(wait, other)
            await trio.sleep(5)
        closed_at = trio.current_time()
        await until(lambda: told_at)
        assert told_at[0] - closed_at < 1


def test_a_lock_that_was_not_entered_has_no_truth_value():
    with pytest.raises(TypeError, match="async with"):
        bool(LockBlock(nullcontext))


@pytest.mark.slow
@pytest.mark.parametrize("how", ["crash", "silence"])
@pytest.mark.parametrize(("ttl", "timeout"), [(10, 2), (3, 2), (10, 10)])
def test_a_lock_outlasts_the_node_that_was_asked_to_renew_it(how, ttl, timeout):
    async def check(town):
        def crash(message):
            if isinstance(message, Atomic) and message.kind == AtomicKind.REPLACE:
                return town.stop(node)
            return NotImplemented

        async with town.client("a", timeout=timeout) as cache, cache.lock("job", ttl=ttl) as lock:
            node = next(n for n in town.nodes if any(isinstance(m, Atomic) for m in n.requests))
            node.script = crash if how == "crash" else mute
            await trio.sleep(3 * ttl)
            assert lock.is_held

    run_in("memory", check, NODES, {"wall_ms": wall_ms_now})
