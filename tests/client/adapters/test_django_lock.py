"""Django's locks in simulated workers: they end with their holders, and not before."""

import math
import time
from decimal import Decimal
from unittest.mock import patch

import pytest

pytest.importorskip("django")

from cluster.client import django
from cluster.client.adapters.django_lock import LockError, LockNotOwnedError
from cluster.client.machine.call_log import CallLog
from cluster.client.machine.heartbeat import ASLEEP_S
from cluster.client.methods.cache import LOCK_TTL_S
from cluster.client.methods.fixed_lease import FixedLease
from cluster.client.values import TTL_S_MAX
from cluster.core.telemetry.calls import LOCK_HELD
from cluster.core.telemetry.client_failures import kind_of
from cluster.errors import Effect, InvalidValue, StoreFull, Timeout
from cluster.net.tcp.keep_alive import UNREACHABLE_AFTER_S
from tests.chaos.kit.applications import holds
from tests.chaos.kit.playing import play

pytestmark = pytest.mark.slow

GONE_S = LOCK_TTL_S + 1


def backend():
    return django.Cache("127.0.0.1:1", {"OPTIONS": {"timeout": 60}})


def is_locked():
    return backend().lock("job").locked()


def adopted(token, timeout=600):
    lock = backend().lock("job", timeout=timeout)
    lock.local.token = token
    return lock


def in_a_worker(work):
    async def scenario(world):
        await world.run_worker(work)

    holds(scenario)


def in_a_block():
    with backend().lock("job"):
        time.sleep(1000)


def after_acquire(**options):
    assert backend().lock("job").acquire(**options)
    time.sleep(1000)


@pytest.mark.parametrize("hold", [in_a_block, after_acquire])
def test_a_lock_without_a_timeout_lasts_as_long_as_its_process(hold):
    async def scenario(world):
        holder = world.start_worker(hold)
        await world.sleep(3 * LOCK_TTL_S)
        assert await world.run_worker(is_locked)
        await world.crash(holder.name)
        await world.sleep(GONE_S)
        assert not await world.run_worker(is_locked)

    holds(scenario)


@pytest.mark.parametrize(
    ("is_signed", "holder"),
    [(True, "process 1 on simulated has held it for 3"), (False, "its holder is unknown")],
)
def test_only_a_caller_that_has_waited_reports_the_holder(is_signed, holder):
    """An extension keeps the holder. Release 0.11.0 names none."""

    def work():
        lock, new = backend().lock("job", timeout=600), FixedLease.new
        with patch.object(FixedLease, "new", new if is_signed else unsigned):
            assert lock.acquire(token="t")
        time.sleep(30)
        assert lock.extend(1)
        assert not backend().lock("job").acquire(blocking=False)
        assert not backend().lock("job").acquire(blocking_timeout=1)
        time.sleep(1)
        lock.release()

    def unsigned(calls, key, token, ttl_s, new=FixedLease.new):
        fields = new(calls, key, token, ttl_s).body.split(b":")
        return FixedLease(calls, key, ttl_s, b":".join([*fields[:3], fields[-1]]))

    with patch.object(CallLog, "end", autospec=True, side_effect=CallLog.end) as ended:
        in_a_worker(work)
    (failed,) = {x.args[1] for x in ended.call_args_list if x.args[1].outcome == "contended"}
    assert (failed.name, failed.key, kind_of(failed)) == ("lock", b":1:job", "contention")
    assert failed.reason.startswith(LOCK_HELD + holder)


def test_a_lock_with_a_token_outlives_its_process():
    async def scenario(world):
        holder = world.start_worker(lambda: after_acquire(token="job-7"))
        await world.sleep(1)
        await world.crash(holder.name)
        await world.sleep(3 * LOCK_TTL_S)
        await world.run_worker(lambda: backend().lock("job").do_release("job-7"))

    holds(scenario)


@pytest.mark.parametrize("is_extended", [False, True])
@pytest.mark.parametrize("fault", ["pause", "isolate"])
def test_a_block_keeps_its_lock_while_each_node_fails(fault, is_extended):
    def work():
        with backend().lock("job") as lock:
            if is_extended:
                assert adopted(lock.local.token).extend(1)
            time.sleep(55)

    async def scenario(world):
        holder = world.start_worker(work)
        for node in world.nodes:
            await world.sleep(5)
            with getattr(world, fault)(node):
                await world.sleep(GONE_S + 1)
        await holder.wait()

    holds(scenario, nodes=3)


def test_a_block_raises_if_its_lock_could_not_be_renewed():
    def work():
        with pytest.raises(LockNotOwnedError), backend().lock("job"):
            time.sleep(2 * UNREACHABLE_AFTER_S)

    async def scenario(world):
        holder = world.start_worker(work)
        await world.sleep(1)
        with world.partition(holder.name, world.nodes):
            await world.sleep(3 * LOCK_TTL_S)
            assert await world.run_worker(is_locked), "the nodes still see its connections"
            await world.sleep(UNREACHABLE_AFTER_S)
            assert not await world.run_worker(is_locked)
            assert await world.run_worker(lambda: backend().lock("job").acquire(token="next"))
        await holder.wait()
        assert await world.run_worker(lambda: adopted("next").owned())

    holds(scenario)


@pytest.mark.parametrize("crashed", [(), ("n1",), ("n2",), ("n3",)])
def test_a_stalled_holder_keeps_its_lock_until_it_dies(crashed):
    async def scenario(world):
        holder = world.start_worker(in_a_block)
        await world.sleep(1)
        with world.pause(holder.name):
            for node in crashed:
                await world.crash(node)
            await world.sleep(3 * LOCK_TTL_S)
            assert await world.run_worker(is_locked)
            await world.crash(holder.name)
        await world.sleep(GONE_S)
        assert not await world.run_worker(is_locked)

    holds(scenario, nodes=3)


def test_a_holder_keeps_its_connections_between_long_stalls():
    def work():
        with backend().lock("job"):
            time.sleep(150)

    async def scenario(world):
        holder = world.start_worker(work)
        await world.sleep(1)
        for _ in range(2):
            with world.pause(holder.name):
                await world.sleep(ASLEEP_S + 1)
            await world.sleep(0.0001)
        await holder.wait()

    holds(scenario, nodes=3)


def test_nodes_keep_a_lock_again_after_they_have_restarted():
    async def scenario(world):
        holder = world.start_worker(in_a_block)
        for node in world.nodes:
            await world.sleep(5)
            await world.crash(node)
            await world.restart(node)
        await world.sleep(5)
        with world.pause(holder.name):
            await world.sleep(2 * LOCK_TTL_S)
            assert await world.run_worker(is_locked)
        await world.crash(holder.name)

    holds(scenario, nodes=3)


def test_nodes_do_not_keep_the_lock_of_the_next_holder():
    async def scenario(world):
        holder = world.start_worker(in_a_block)
        await world.sleep(1)
        with world.pause(holder.name):
            assert await world.run_worker(lambda: backend().delete("job"))
            assert await world.run_worker(lambda: backend().lock("job", timeout=5).acquire())
            await world.sleep(6)
            assert not await world.run_worker(is_locked)
        await world.crash(holder.name)

    holds(scenario)


def test_a_block_with_a_timeout_is_not_renewed():
    def work():
        with pytest.raises(LockNotOwnedError), backend().lock("job", timeout=5):
            time.sleep(6)

    in_a_worker(work)


@pytest.mark.parametrize(
    "extend",
    [
        lambda lock: lock.extend(50),
        lambda lock: lock.extend(60, replace_ttl=True),
        lambda lock: lock.reacquire(),
        lambda _: backend().touch("job", 60),
    ],
    ids=["add", "replace", "reacquire", "touch"],
)
def test_renewal_keeps_an_extension_and_continues_after_it(extend):
    def work():
        with backend().lock("job") as lock:
            assert extend(adopted(lock.local.token, timeout=60))
            time.sleep(20)
            assert backend().ttl("job") == pytest.approx(40, abs=1)
            time.sleep(60)
            assert 5 < backend().ttl("job") <= LOCK_TTL_S
        assert not is_locked()

    in_a_worker(work)


@pytest.mark.parametrize(
    "give_up",
    [
        lambda lock: lock.release(),
        lambda lock: backend().lock("job").do_release(lock.local.token),
        lambda lock: setattr(lock.local, "token", "another"),
    ],
    ids=["release", "release by token", "forget the token"],
)
def test_a_block_that_gives_up_its_lock_raises_and_leaves_none(give_up):
    def work():
        with pytest.raises(LockError), backend().lock("job") as lock:
            give_up(lock)
        time.sleep(GONE_S)
        assert not is_locked()

    in_a_worker(work)


def test_durations_may_be_decimals():
    def work():
        options = {"sleep": Decimal("0.1"), "blocking_timeout": Decimal("0.5")}
        with backend().lock("job", timeout=Decimal("60.5"), **options) as lock:
            assert not backend().lock("job", **options).acquire()
            assert not backend().lock("job").acquire(**options)
            assert lock.reacquire()
            assert lock.extend(Decimal("39.5"))
            assert lock.extend(Decimal(-10))
            assert backend().ttl("job") == pytest.approx(90, abs=1)

    in_a_worker(work)


def test_an_extension_past_the_ttl_limit_is_refused():
    def work():
        with backend().lock("job", timeout=600) as lock:
            for arguments in ([TTL_S_MAX], [TTL_S_MAX + 1, True], [math.inf, True], [math.nan]):
                with pytest.raises(InvalidValue):
                    lock.extend(*arguments)
            assert backend().ttl("job") == pytest.approx(600, abs=1)

    in_a_worker(work)


async def found(cache):
    return await FixedLease.find(cache, b"job", b"token")


@pytest.mark.parametrize("is_executed", [False, True])
@pytest.mark.parametrize("other", ["extend", "touch"])
def test_an_unanswered_extension_counts_once_or_raises(other, is_executed):
    """`touch` changes only the expiry, like a renewal or an extension by release 0.9.0."""

    async def scenario(world):
        async def fail(*arguments, **options):
            failing.stop()
            if is_executed:
                await cache._decide(*arguments, **options)
            if other == "extend":
                assert await (await found(cache)).extend(1000, is_added=True)
            else:
                assert await cache.expire("job", await cache.ttl("job") + 1000)
            raise Timeout("no answer")

        async with world.cache() as cache:
            assert await FixedLease.new(cache, b"job", b"token", 600).acquire(0, 0)
            lease, failing = await found(cache), patch.object(cache, "_decide", fail)
            failing.start()
            if other == "extend":
                with pytest.raises(Timeout) as raised:
                    await lease.extend(1000, is_added=True)
                assert raised.value.effect is Effect.UNKNOWN
            else:
                assert await lease.extend(1000, is_added=True)
            expected = 2600 if is_executed or other == "touch" else 1600
            assert await cache.ttl("job") == pytest.approx(expected, abs=2)

    play(scenario, flows=False)


@pytest.mark.parametrize("seconds", [0, -100])
def test_taking_time_off_keeps_an_overlapping_extension(seconds):
    async def scenario(world):
        async with world.cache() as cache:
            assert await FixedLease.new(cache, b"job", b"token", 600).acquire(0, 0)
            first, second = await found(cache), await found(cache)
            assert await first.extend(1000, is_added=True)
            assert await second.extend(seconds, is_added=True)
            assert await cache.ttl("job") == pytest.approx(1600 + seconds, abs=1)

    play(scenario, flows=False)


def test_a_release_overtaken_by_extensions_succeeds():
    async def scenario(world):
        async def extend_first(*arguments, **options):
            overtaking.stop()
            assert await (await found(cache)).extend(1000, is_added=True)
            if next(repeats, False):
                overtaking.start()
            return await decide(*arguments, **options)

        async with world.cache() as cache:
            lease = FixedLease.new(cache, b"job", b"token", 600)
            assert await lease.acquire(0, 0)
            decide, repeats = cache._decide, iter([True, True])
            overtaking = patch.object(cache, "_decide", extend_first)
            overtaking.start()
            assert await lease.release()
            assert not await cache.exists("job")

    play(scenario, flows=False)


@pytest.mark.parametrize("eviction", ["lfu", "none"])
def test_a_node_full_of_locks_names_its_limit_and_keeps_them_working(eviction):
    async def scenario(world):
        async def fill():
            for number in range(1000):
                await FixedLease.new(cache, b"%0900d" % number, b"token", 600).acquire(0, 0)

        async with world.cache(timeout=1) as cache:
            held = FixedLease.new(cache, b"job", b"token", 2)
            assert await held.acquire(0, 0, is_renewed=True)
            with pytest.raises(StoreFull, match="raise --memory-max") as django_error:
                await fill()
            with pytest.raises(StoreFull, match="raise --memory-max") as native_error:
                await cache.lock("x" * 1000).__aenter__()
            assert "timeout" not in f"{django_error.value} {native_error.value}"
            await world.sleep(3)
            assert await (await found(cache)).extend(100, is_added=True)
            assert await held.release()

    options = {"memory_max": "64KiB", "value_max": "2KiB", "eviction": eviction}
    play(scenario, nodes=1, options=options, flows=False)
