"""Random faults, and the search of `python -m chaos run`."""

import json
import os
import re
import runpy
import signal
import time
from contextlib import suppress

import attrs
import pytest

from chaos.__main__ import main
from chaos.history.result import Verdict
from chaos.search import faults
from chaos.search.findings import shrink
from chaos.search.tally import Tally
from chaos.search.trials import SeedTrial
from chaos.simulated.workers.points import IN_SLEEP
from cluster.client.blocking import connect
from cluster.errors import ClusterError
from tests.chaos.kit.applications import attempt, holds, player

pytestmark = pytest.mark.slow

RETRIES = """
import trio
from cluster.client import connect
from cluster.errors import ClusterError
NODES = 1
orders = []
async def sell():
    async with connect() as cache:
        for _ in range(5):
            orders.append(1)
            while True:
                try:
                    assert await cache.incr("orders") <= len(orders)
                    break
                except ClusterError:
                    await trio.sleep(1)
async def scenario(world):
    async with world.random_faults("lose_replies"):
        await world.run_worker(sell)
"""


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_the_command_shrinks_a_failure_and_prints_its_replay(written, capsys, tmp_path):
    def run(*arguments):
        assert main([*arguments, "--json", "--trace", str(tmp_path / "kept")]) == 5
        return json.loads(capsys.readouterr().out)

    found = run("run", written(RETRIES), "--seeds", "20", "--jobs", "2")
    [fault] = found["random_faults"]
    assert ("cache.incr" in fault["source"], found["replay_warning"]) == (True, "")
    assert run(*found["command"].split()[3:])["digest"] == found["digest"]


@pytest.mark.parametrize("kind", faults.KINDS)
def test_each_kind_strikes_and_has_ended_after_its_block(kind, monkeypatch):
    monkeypatch.setattr(faults, "RATES", [1.0])

    def work():
        with suppress(ClusterError):
            connect().set("k", 1)
        time.sleep(0.1)

    async def scenario(world):
        async with world.random_faults(kind):
            await world.run_workers(work)
        await world.run_worker(lambda: connect(timeout=0.1).set("k", 2, consistency="ALL"))

    result = holds(scenario, nodes=3)
    assert len(result.run.faults) >= len(result.faults) > 0


@pytest.mark.parametrize("is_graceful", [True, False])
def test_sigterm_ends_a_worker_and_restarts_it(is_graceful, monkeypatch):
    monkeypatch.setitem(faults.FACTORS, IN_SLEEP, 1.0)
    jobs = []

    def work():
        stopping = []
        if is_graceful:
            signal.signal(signal.SIGTERM, lambda *_: stopping.append(1))
        while not stopping and len(jobs) < 10:
            jobs.append("started")
            time.sleep(1)
            jobs[-1] = "done"

    async def scenario(world):
        async with world.random_faults("sigterm"):
            await world.run_worker(work)

    assert {each.kind for each in holds(scenario, 5, nodes=0).faults} == {"sigterm"}
    assert (len(jobs), "started" in jobs) == (10, not is_graceful)


def test_an_error_during_a_graceful_shutdown_is_not_lost_in_the_restart():
    def work():
        stopping = []
        signal.signal(signal.SIGTERM, lambda *_: stopping.append(1))
        for _ in range(10):
            time.sleep(1)
            assert not stopping, "the job is unfinished"

    async def scenario(world):
        async with world.random_faults("sigterm"):
            await world.run_worker(work)

    results = (attempt(scenario, seed, nodes=0) for seed in range(1, 11))
    assert "the job is unfinished" in next(each for each in results if each.faults).run.error


@pytest.mark.parametrize("kinds", [(), ("kill",)])
def test_an_empty_block_or_an_unknown_kind_is_refused(kinds):
    async def scenario(world):
        async with world.random_faults(*kinds):
            await world.sleep(1)

    result = attempt(scenario)
    assert (result.run.verdict, result.origin.split()[0]) == (Verdict.USAGE, "ScenarioError")


SWALLOWS = """
from contextlib import suppress
from cluster.client.blocking import connect
NODES = 1
def work():
    connect().set("k", 1)
    with suppress(Exception):
        connect().set("", 1)
async def scenario(world):
    async with world.random_faults("pause"):
        await world.run_worker(work)
"""


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_the_command_says_what_all_seeds_have_tested(written, capsys):
    declared = written(f"{SWALLOWS}INTENDED = ['invalid_calls']")
    assert main(["run", declared, "--seeds", "2", "--jobs", "1", "--json"]) == 0
    tested = json.loads(capsys.readouterr().out)["tested"]
    assert (tested["seeds"], tested["systematic_runs"]) == (2, 5)
    assert (tested["calls"], tested["failed_calls"]) == (14, 7)
    assert tested["faults"] == {"pause": sum(tested["lines"].values())}
    assert [(each["error"], each["count"]) for each in tested["errors"]] == [("InvalidKey", 7)]


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
@pytest.mark.parametrize(
    ("intended", "flags", "code", "text"),
    [
        ((), [], 5, "InvalidKey was raised"),
        ("no_overlap", [], 5, 'intended=["invalid_calls", "no_overlap"]'),
        ("invalid_calls", ["--seed", "1"], 0, "tested: 1 seed, "),
        ("invalid", [], 2, "intended takes any of"),
    ],
)
def test_the_command_fails_a_doubtful_pass(intended, flags, code, text, written, capsys, tmp_path):
    path = written(f"{SWALLOWS}INTENDED = {intended!r}")
    assert main(["run", path, "--trace", str(tmp_path / "kept"), *flags]) == code
    assert text in "".join(capsys.readouterr())


COLLIDES_ONCE = """
from pathlib import Path
NODES = 1
async def scenario(world):
    async with world.cache() as cache:
        await cache.get("k")
    if world.seed == 2:
        mark = Path(__file__).with_suffix(".ran")
        assert mark.exists() or mark.touch()
"""


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_a_seed_that_fails_only_in_parallel(written, capsys, monkeypatch, tmp_path):
    monkeypatch.setattr(os, "cpu_count", lambda: 2)
    line = ["run", written(COLLIDES_ONCE), "--seeds", "3", "--trace", str(tmp_path / "kept")]
    assert main(line) == 5
    assert "--jobs 1" in capsys.readouterr().out


PRINTS = """
NODES = 1
async def scenario(world):
    async with world.cache() as cache:
        await cache.get("k")
    print("seed", world.seed, "has run", flush=True)
"""


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_the_output_of_each_seed_is_shown_once(written, capfd):
    assert main(["run", written(PRINTS), "--seeds", "2", "--jobs", "1"]) == 0
    assert capfd.readouterr().out.startswith("seed 1 has run\nseed 2 has run\nseeds that held")


def first_failure(scenario, seeds, **options):
    play = player(scenario, horizon_s=100, **options)
    results = (play(SeedTrial(seed)) for seed in range(1, seeds + 1))
    return next(each for each in results if not each.has_held)


async def unfenced(world, ttl, **options):
    bank = {"balance": 0, "deposits": 0}

    def deposit():
        cache = connect()
        while not cache.add("lock", 1, ttl=ttl):
            time.sleep(1)
        balance = bank["balance"]
        time.sleep(0.1)
        bank.update(balance=balance + 1, deposits=bank["deposits"] + 1)
        cache.delete("lock")

    async with world.random_faults("pause", **options):
        await world.run_workers(deposit)
    assert bank["balance"] == bank["deposits"]


async def relies_on_a_session(world, **options):
    def work():
        cache = connect()
        cache.add("session", "ada", ttl=3600)
        time.sleep(0.1)
        assert cache.get("session") == "ada"

    async with world.random_faults("pause", **options):
        await world.run_workers(work)


@pytest.mark.parametrize("ttl", [300, pytest.param(30 * 86_400, marks=pytest.mark.nightly)])
def test_a_pause_outlasts_any_lock_within_the_time_limit(ttl):
    result = first_failure(unfenced, 7, ttl=ttl)
    assert result.run.verdict is Verdict.FAILED
    assert result.run.duration_s > ttl


def test_other_long_ttls_are_outlasted_on_request():
    tallies = [holds(relies_on_a_session, seed).tally for seed in range(1, 6)]
    assert "3,600 s" in sum(tallies, Tally()).summary()
    result = first_failure(relies_on_a_session, 5, max_ttl=3600)
    assert (result.run.verdict, result.run.duration_s > 3600) == (Verdict.FAILED, True)


def test_a_report_shows_the_library_and_the_conflicting_calls(tmp_path):
    (file := tmp_path / "site-packages" / "likes.py").parent.mkdir()
    file.write_text("def like(cache):\n n = cache.get('likes', 0)\n cache.set('likes', n + 1)\n")
    like = runpy.run_path(str(file))["like"]

    def work():
        like(connect())
        connect().get("unrelated")

    async def scenario(world):
        async with world.random_faults("pause"):
            await world.run_workers(work)
        assert await world.run_worker(lambda: connect().get("likes")) == 2

    finding = shrink(first_failure(scenario, 5), player(scenario))
    [fault] = finding.result.faults
    assert (fault.source, fault.library) == ("like(connect())", "likes.py:3")
    assert (fault.call, fault.result) == ("set 'likes' = 1", "ok")
    row = r"s  (c\d)  (.*?)  \(\S*test_search.py:\d+(?: via likes.py:(\d))?\)"
    calls = re.findall(row, "\n".join(finding.lines()))
    not_live = attrs.evolve(finding.result.run, verdict=Verdict.NOT_LIVE)
    stuck = attrs.evolve(finding, result=attrs.evolve(finding.result, run=not_live))
    assert not re.findall(row, "\n".join(stuck.lines())), "calls do not explain a run that hangs"
    assert calls == [
        ("c1", "get 'likes' -> nothing", "2"),
        ("c2", "get 'likes' -> nothing", "2"),
        ("c2", "set 'likes' = 1 -> ok", "3"),
        ("c1", "set 'likes' = 1 -> ok", "3"),
        ("c3", "get 'likes' -> 1", ""),
    ]
