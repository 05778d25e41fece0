"""The systematic phase finds the bugs that need one well-placed fault, without any random seed."""

import asyncio
import re
import shlex
import threading
import time
from contextlib import suppress

import pytest
import redis
import redis.asyncio

import chaos.search.findings
import chaos.search.systematic
from chaos.search.findings import SearchFinding, shrink
from chaos.search.trials import SeedTrial, play_systematically
from cluster.client.blocking import connect
from tests.chaos.kit.applications import player
from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

store = redis.Redis(port=1)


def sweep(scenario, runs_max=200):
    return play_systematically(1, runs_max, player(scenario, nodes=0, redis=True))


def found(scenario):
    """Return the one fault of the failure, after checking that it shrinks and replays."""
    failure, _ = sweep(scenario)
    assert failure is not None
    assert failure.origin.startswith("AssertionError"), failure.run.error
    play = player(scenario, nodes=0, redis=True)
    finding = shrink(failure, play)
    assert finding.confirmed_by(play(finding.trial)).warning == ""
    [fault] = finding.result.faults
    return fault


def test_the_others_start_while_a_worker_is_held_deep_in_its_work():
    def work():
        assert not store.exists("half done")
        time.sleep(0.5)
        store.set("half done", 1)
        store.delete("half done")

    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_workers(work)

    fault = found(scenario)
    assert (fault.id.split(":")[0], fault.source) == ("hold", 'store.delete("half done")')


def test_a_poller_is_held_when_its_poll_finally_finds_something():
    def call(*command):  # as in a library that sends everything from one line
        return store.execute_command(*command)

    def poll(ran, period_s):
        while time.monotonic() - ran[0] < 4:
            if call("ZRANGEBYSCORE", "due", 0, time.time()):
                call("ZREM", "due", "job")
                ran.append("job")
            time.sleep(period_s)

    async def scenario(world):
        await world.run_worker(lambda: store.zadd("due", {"job": time.time() + 3}))
        ran = [time.monotonic()]
        async with world.random_faults("pause"):
            workers = [world.start_worker(poll, ran, period_s) for period_s in (0.37, 0.53)]
            for each in workers:
                await each.wait()
        assert ran.count("job") <= 1

    assert "ZR" in found(scenario).call


@pytest.mark.parametrize("ttl_s", [30, 3600])
def test_a_hold_outlasts_the_ttl_of_a_lock(ttl_s):
    def deposit():
        with suppress(redis.exceptions.LockError), store.lock("lock", ttl_s, sleep=1):
            store.set("balance", int(store.get("balance") or 0) + 1)

    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_workers(deposit)
        assert await world.run_worker(store.get, "balance") == b"2"

    assert found(scenario).id.startswith("outlast:")


def test_another_workers_key_expires_between_a_check_and_its_use():
    def read():
        assert not store.exists("token") or store.get("token")

    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_worker(store.set, "token", 1, 30)
            await world.run_worker(read)

    assert found(scenario).call == "GET token"


SET_SECOND_KEY = "redis.call('set', KEYS[2], 1, 'ex', ARGV[1])"


@pytest.mark.parametrize("is_scripted", [False, True])
@pytest.mark.parametrize(
    ("ttl_s", "max_ttl", "expires"),
    [(30, None, True), (900, None, False), (900, 900, True), (900, 800, False), (30, 0, False)],
)
def test_a_pause_outlasts_the_ttl_of_any_used_key_up_to_max_ttl(
    ttl_s, max_ttl, expires, is_scripted
):
    def count():
        assert store.set("failures", 1, nx=True, ex=ttl_s) or store.get("failures")

    async def scenario(world):
        if is_scripted:
            await world.run_worker(store.eval, SET_SECOND_KEY, 2, "other", "failures", ttl_s)
        else:
            await world.run_worker(store.set, "failures", 1, ttl_s)
        async with world.random_faults("pause", max_ttl=max_ttl):
            await world.run_worker(count)

    assert found(scenario).id.startswith("outlast:") if expires else sweep(scenario)[0] is None


def test_no_pause_outlasts_the_ttl_of_an_unused_key():
    async def scenario(world):
        await world.run_worker(store.set, "session", 1, 30)
        async with world.random_faults("pause", max_ttl=3600):
            await world.run_worker(store.incr, "n")
        assert await world.run_worker(store.get, "session")

    assert sweep(scenario)[0] is None


def test_a_pause_outlasts_a_ttl_that_only_the_nodes_know():
    def read():
        with connect("cache:7946") as cache:
            assert not cache.get("token") or cache.get("token")

    async def scenario(world):
        async with world.cache() as cache:
            await cache.set("token", 1, ttl=900)
        world.supervisor.simulation.points.clear()  # as if a fixture had set it
        async with world.random_faults("pause", max_ttl=900):
            await world.run_worker(read)

    failure, _ = play_systematically(1, 20, player(scenario))
    assert failure.origin.startswith("AssertionError")
    assert "past the TTL of 'token'" in failure.faults[0].text


def test_a_pause_outlasts_a_ttl_in_an_ordered_database_of_the_nodes():
    def read():
        assert not store.get("token") or store.get("token")

    async def scenario(world):
        await world.supervisor.redis.load([b"SET token 1 EX 30".split()], "redis:1")  # as a fixture
        async with world.random_faults("pause"):
            await world.run_worker(read)

    failure, _ = play_systematically(1, 20, player(scenario, redis=True))
    assert failure.origin.startswith("AssertionError")
    assert failure.faults[0].id.startswith("outlast:")


def test_the_summary_counts_restarts_after_errors_apart_from_placed_faults():
    def work():
        if store.incr("lives") < 3:
            raise ConnectionError

    async def scenario(world):
        worker = world.start_worker(lambda: (time.sleep(1), work()), restart_on=OSError)
        await world.sleep(0.5)
        world.pause(worker.name).stop()
        await worker.wait()

    tally = player(scenario, nodes=0, redis=True)(SeedTrial(1)).tally
    assert "3 faults (restart_on 2, placed by the test 1)" in tally.summary()


def calls_in_report(scenario):
    failure = player(scenario, nodes=0, redis=True)(SeedTrial(1))
    lines = "\n".join(SearchFinding(failure, 0).lines())
    return re.findall(r" s  c\d+  (\w+)", lines.partition("execution at the server")[2])


def test_the_report_lists_a_call_before_the_pause_that_delayed_its_reply():
    async def scenario(world):
        await world.run_worker(store.rpush, "jobs", 0)
        await world.run_worker(store.lpop, "jobs")
        waiter = world.start_worker(store.blpop, "jobs")
        await world.sleep(1)
        pause = world.pause(waiter.name)
        await world.run_worker(store.lpush, "jobs", 1)
        await world.run_worker(store.llen, "jobs")
        pause.stop()
        assert not await waiter.wait()

    assert calls_in_report(scenario) == ["RPUSH", "LPOP", "LPUSH", "BLPOP", "LLEN"]


def test_the_report_lists_a_blocked_call_when_it_has_reached_the_server():
    def wait():
        store.ping()
        time.sleep(1)
        store.blpop("signal")

    async def scenario(world):
        waiter = world.start_worker(wait)
        await world.sleep(0.5)
        cut = world.isolate(waiter.name)
        await world.sleep(1)
        await world.run_worker(store.lpush, "signal", 1)
        await world.run_worker(store.delete, "signal")
        cut.stop()
        await world.sleep(1)
        raise AssertionError

    assert calls_in_report(scenario) == ["LPUSH", "DEL", "BLPOP"]


def test_shrinking_stops_at_its_budget_and_says_so(monkeypatch):
    def work():
        for number in range(10):
            store.set(f"key{number}", 1)

    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_workers(work)
        assert world.now_s() < 3

    play, trials = player(scenario, nodes=0, redis=True), []
    first = play(SeedTrial(1))
    assert shrink(first, play).is_minimal
    monkeypatch.setattr(chaos.search.findings, "SHRINKING_VISITS_MAX", len(first.points))
    finding = shrink(first, lambda trial: trials.append(trial) or play(trial))
    assert (len(trials), finding.result.faults) == (2, first.faults)
    assert "shrinking has reached its limit" in "".join(finding.lines())


def test_long_runs_try_only_distinct_points_unless_all_are_requested(monkeypatch):
    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_workers(store.incr, "n")

    monkeypatch.setattr(chaos.search.systematic, "MERGED_VISITS_MAX", 0)
    play = player(scenario, nodes=0, redis=True)
    merged, whole = (play_systematically(1, 200, play, tries_all=e)[1] for e in (False, True))
    assert (merged.systematic_runs, merged.coverage.untried) == (7, 8)
    assert (whole.systematic_runs, whole.coverage.untried) == (15, 0)


def test_a_crash_strikes_between_two_writes():
    def hit():
        if store.incr("hits") == 1:
            store.expire("hits", 60)

    async def scenario(world):
        async with world.random_faults("crash"):
            await world.run_worker(hit)
        assert await world.run_worker(store.ttl, "hits") > 0

    assert found(scenario).kind == "crash"


def with_threads():
    def add(delay_s):
        time.sleep(delay_s)
        store.set("n", int(store.get("n") or 0) + 1)

    for delay_s in (0, 0.05):
        threading.Thread(target=add, args=[delay_s]).start()


def with_tasks():
    async def add(client, delay_s):
        await asyncio.sleep(delay_s)
        await client.set("n", int(await client.get("n") or 0) + 1)

    async def main():
        async with redis.asyncio.Redis(port=1) as client:
            await asyncio.gather(add(client, 0), add(client, 0.05))

    asyncio.run(main())


@pytest.mark.parametrize("work", [with_threads, with_tasks])
def test_one_thread_or_task_is_held_while_the_others_run(work):
    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_worker(work)
        assert await world.run_worker(store.get, "n") == b"2"

    failure, _ = sweep(scenario)
    assert failure is not None
    assert failure.origin.startswith("AssertionError"), failure.run.error


def test_correct_code_passes_with_only_the_chosen_kinds_and_within_the_cap():
    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_workers(store.incr, "n")
        assert await world.run_worker(store.get, "n") == b"2"

    failure, tally = sweep(scenario)
    assert (failure, tally.seeds, [*tally.faults]) == (None, 0, ["pause"])
    assert (tally.coverage, tally.systematic_runs) == ((4, 4, 0), 15)
    assert "15 systematic runs covered 4 of 4 fault points" in tally.summary()
    _, tally = sweep(scenario, 5)
    assert (tally.coverage.untried, tally.systematic_runs) == (10, 5)
    assert tally.coverage.covered < tally.coverage.points
    assert "see systematic_runs" in tally.summary()


def test_without_random_faults_its_one_run_counts_as_the_seed():
    async def scenario(world):
        await world.run_workers(store.incr, "n")

    failure, tally = sweep(scenario)
    assert (failure, tally.seeds, tally.systematic_runs) == (None, 1, 0)


TESTS = """
import time
import redis
import chaos
store = redis.Redis(port=1)
def work():
    assert not store.exists("half done")
    time.sleep(0.5)
    store.set("half done", 1)
    store.delete("half done")
async def race(world):
    async with world.random_faults("pause"):
        await world.run_workers(work)
@chaos.test(redis=True, seeds=5)
async def test_default(world):
    await race(world)
@chaos.test(redis=True, seeds=1, systematic_runs=0)
async def test_seed_only(world):
    await race(world)
"""


def test_pytest_runs_the_phase_by_default_and_prints_a_replay(tmp_path):
    (tmp_path / "test_app.py").write_text(TESTS)
    out = run_pytest(tmp_path)
    assert "1 failed, 1 passed" in out, out
    early = out.partition("test_default: seed 1 has failed, and is now replayed and shrunk")[2]
    assert "AssertionError" in early, out
    arguments = shlex.split(re.search(r"replay: .*pytest (.*faults=hold:.*)", out)[1])
    assert "c1 was paused at test_app.py" in run_pytest(tmp_path, *arguments)
