"""Nodes that find each other by `--seed-source`, which may fail in any way."""

import itertools
import json
import random
import sys
import threading

import pytest
import trio

from actors import ActorSystem, ChildSpec, SupervisorSpec
from actors.testing import Probe, running, virtual
from chaos.simulated.cluster import PORT
from cluster.core.membership.peer_directory import MemberEntry, PeerDirectory
from cluster.environment import RealEnvironment
from cluster.services.messages.peers import SeedsFound
from cluster.services.peers import seed_poller
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import ALL, QUIET, empty_cluster
from tests.kit.threads import refuse_a_thread
from tests.kit.transports import Unprintable
from tests.services.context import context_of

OPTIONS = {"seed_source": f"{__name__}:Registry", **QUIET}
FAILURES = "hypercache_dist_seed_source_failures_total"


class Registry:
    def seeds(self, _own):
        return []


@pytest.fixture
def answer(monkeypatch):
    """Return a function that sets what the seed source does: a function of the node's address."""
    return lambda seeds: monkeypatch.setattr(Registry, "seeds", staticmethod(seeds))


@pytest.mark.slow
@virtual()
async def test_nodes_meet_once_they_are_named_and_stay_when_they_no_longer_are(answer):
    async with empty_cluster() as cluster:
        await cluster.start("n1", bootstrap_expect=1, **OPTIONS)
        await cluster.start("n2", **OPTIONS)
        await trio.sleep(20)
        assert not cluster["n2"].node.serving.is_set(), "it has made a cluster of its own"
        assert cluster.logged("n2", "--seed-source names no other node")
        registered = []
        # Each node registers its address, and gets all that are registered.
        answer(lambda own: registered.append(own) or registered)
        await cluster.serving()
        assert set(registered) == {f"n1:{PORT}", f"n2:{PORT}"}
        answer(lambda _: [])
        await trio.sleep(20)
        assert await cluster.reachable("n1") == ["n1", "n2"]


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(
    ("seeds", "said"),
    [
        (lambda _: 1 / 0, "raised ZeroDivisionError: division by zero"),
        (lambda _: map(sys.exit, ["late"]), "raised SystemExit: late"),
        (lambda _: sys.exit(Unprintable()), "raised SystemExit (its __str__ raised Attr"),
        (lambda _: None, "returned NoneType, not a list"),
        (lambda _: "n2:1", "returned str, not a list"),
        (lambda _: itertools.count(), "returned int as an address"),
        (lambda _: ["n2"], "returned an invalid address: 'n2' is not an address"),
    ],
)
async def test_the_last_answer_stays_while_the_source_fails(answer, seeds, said):
    async with empty_cluster() as cluster:
        answer(lambda _: [f"n2:{PORT}"])
        await cluster.start("n1", bootstrap_expect=2, **OPTIONS)
        await trio.sleep(0.5)
        answer(seeds)
        cluster["n1"].crash("peers")
        await trio.sleep(4)
        assert cluster.logged(f"n1 warning --seed-source: Registry.seeds {said}")
        assert cluster["n1"].total(FAILURES) == 2
        await cluster.start("n2", bootstrap_expect=2, **QUIET)
        await cluster.serving()
        async with cluster.client() as cache:
            await cache.set("key", 1, consistency=ALL)


@pytest.mark.slow
@virtual()
async def test_status_and_doctor_give_the_cause_until_the_source_works_again(answer):
    async with empty_cluster() as cluster:
        answer(lambda _: 1 / 0)
        await cluster.start("n1", **OPTIONS)
        await trio.sleep(0.5)
        shell = SimulatedShell(cluster)
        status = await shell.ask(f"n1:{PORT}", "status", {}, 1)
        [failure] = status["plugin_failures"]
        assert "ZeroDivisionError" in failure["error"]
        assert failure["error"] in status["reason"]
        first, *_ = json.loads((await shell.run("doctor", "--json")).out)["findings"]
        assert (first["check"], first["ok"]) == ("plug-ins work", False)
        assert failure["error"] in first["seen"]
        answer(lambda _: [])
        await trio.sleep(2)
        assert (await shell.ask(f"n1:{PORT}", "status", {}, 1))["plugin_failures"] == []


def test_an_address_that_is_no_longer_named_is_no_longer_dialled():
    members = PeerDirectory(MemberEntry("n1", "n1:1", 1, "", 1.0), ["fixed:1"])
    assert members.set_found_seeds(["a:1"]).dial == ("fixed:1", "a:1")
    assert members.set_found_seeds([]).hang_up == ("a:1",)


def poller_with_threads(peers, log):
    """Return an actor system with a seed poller that calls the source in threads."""

    async def own():
        return "n1:1"

    poller = ChildSpec("s", lambda: seed_poller.SeedPoller(context, Registry(), own, threads=True))
    tree = SupervisorSpec("", (peers.spec("peers"), poller))
    system = ActorSystem("n1", tree, rng=random.Random(1))
    context = context_of(system.ref, RealEnvironment(1, None), log=log)
    return system


async def test_a_lack_of_threads_is_a_failure_of_the_source(answer, mock_clock, monkeypatch):
    log, peers = [], Probe()
    answer(lambda _: ["n2:1"])
    refuse_a_thread(monkeypatch)
    async with running(poller_with_threads(peers, log)):
        await trio.testing.wait_all_tasks_blocked()
        mock_clock.jump(seed_poller.AT_ONCE_S)
        await trio.testing.wait_all_tasks_blocked()
        assert "Registry.seeds was not called: can't start new thread" in log[0][1]
        mock_clock.jump(2)
        assert await peers.wait_count(1) == [SeedsFound(("n2:1",))]


async def test_a_call_that_hangs_is_left_behind(answer, mock_clock):
    called, may_return, log, peers = threading.Event(), threading.Event(), [], Probe()
    answer(lambda _: called.set() or may_return.wait(60))
    async with running(poller_with_threads(peers, log)):
        assert await trio.to_thread.run_sync(called.wait, 60)
        answer(lambda _: ["n2:1"])
        mock_clock.jump(seed_poller.ANSWER_TIMEOUT_S)
        await trio.testing.wait_all_tasks_blocked()
        assert "Registry.seeds did not return within 10 s" in log[0][1]
        mock_clock.jump(2)
        assert await peers.wait_count(1) == [SeedsFound(("n2:1",))]
    may_return.set()


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(("count", "warns"), [(256, False), (257, True)])
async def test_the_log_warns_of_addresses_that_are_ignored(answer, count, warns):
    answer(lambda own: [own] * count)
    async with empty_cluster() as cluster:
        await cluster.start("n1", bootstrap_expect=1, **OPTIONS)
        await trio.sleep(1)
        assert bool(cluster.logged("n1 warning --seed-source names more than 256")) == warns
