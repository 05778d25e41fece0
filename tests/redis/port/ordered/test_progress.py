"""An ordered database goes on through cut links, stops, slow disks and long commands."""

import attrs
import pytest
import trio

from actors.calls import gather
from actors.testing import virtual
from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario, run_simulated
from cluster.management.control.story import story_body, story_episodes
from cluster.redis.core.ordered.databases import OrderedDatabases
from cluster.redis.core.ordered.leading.execution import Executor
from cluster.redis.core.ordered.leading.term import LeaderTerm
from cluster.redis.core.ordered.transactions import LeaderProbe, WakePops
from cluster.services.vocabulary import VOCABULARY
from tests.redis.port.ordered.kit import counted, leaders, ordered
from tests.redis.port.ports import say


def ignore(monkeypatch, kind):
    """Let all nodes drop the messages of this type; with `()` they drop none."""

    def take(self, node, database, message, relay, take=OrderedDatabases._take):
        if not isinstance(message, kind):
            take(self, node, database, message, relay)

    monkeypatch.setattr(OrderedDatabases, "_take", take)


def play(scenario):
    options = {"resp": "0.0.0.0:6379", "data_dir": "disk"}
    run = run_simulated(Scenario("test", scenario, nodes=3, options=options), seed=1, flows=False)
    assert run.verdict is Verdict.HELD, (run.error, run.violations)


@pytest.mark.slow
@pytest.mark.parametrize("cuts", [["n1 n2"], ["n2 n1"], ["n1 n2", "n2 n1"]], ids=str)
@virtual()
async def test_a_cut_link_leaves_one_leader(cuts):
    async with ordered() as (cluster, connect):
        one, two, waiter = await connect("n1"), await connect("n2"), await connect("n2")
        await say(one, "WATCH own")
        await waiter.send(["BLPOP", "q", 0])
        for each in cuts:
            cluster.network.faults.cut(*each.split())
        for number in range(1, 8):
            with trio.fail_after(1.5):
                assert await say(two, "INCR n") == number
            await trio.sleep(3)
        assert await say(one, "MULTI", "RPUSH q a", "EXEC") == [1]
        with trio.fail_after(0.05):
            assert await waiter.receive() == ["q", "a"]
        cluster.network.faults.clear()
        await cluster.wait_reachable(*cluster.names)
        for _ in range(3):  # a probe follows each batch, and the relay may win one by chance
            await say(two, "INCR n")
            await trio.sleep(2)
        relayed = counted(cluster, "relayed_total")
        await say(two, "INCR n")
        assert counted(cluster, "relayed_total") == relayed > 0
        assert counted(cluster, "takeovers_total") == 1


@pytest.mark.slow
@virtual()
async def test_a_leader_that_stops_hands_over():
    async with ordered() as (cluster, connect), trio.open_nursery() as nursery:
        await say(await connect("n1"), "INCR n")
        nursery.start_soon(cluster.stop, "n1")
        await trio.sleep(0.1)
        assert len(leaders(cluster, "n2", "n3")) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("senders", "leader"), [(["n2"], "n2"), (["n2", "n3"], "n1")])
@virtual()
async def test_the_lead_follows_the_clients_if_all_are_at_one_node(senders, leader):
    async with ordered() as (cluster, connect):
        links = [await connect(node) for node in senders]
        for name in cluster.names:
            actor = cluster[name].node.system.cell("ordered").current._behaviour
            actor._limits = attrs.evolve(actor._limits, hand_over_commits=4)
        await say(await connect("n1"), "INCR n")
        for link in links * 10:
            await say(link, "INCR n")
        await trio.sleep(0.05)  # a replaced leader needs a round to learn of it
        assert [*leaders(cluster)] == [leader]
        assert await say(links[0], "GET n") == str(1 + 10 * len(links))


@pytest.mark.slow
@virtual()
async def test_commits_do_not_wait_for_the_slow_disk_of_the_leader():
    async with ordered(data_dir="disk") as (cluster, connect):
        link = await connect("n1")
        await say(link, "INCR n")
        cluster.break_disk("n1", delay_s=1.0, failure=0)
        with trio.fail_after(0.5):
            for _ in range(10):
                await say(link, "INCR n")
        assert [*leaders(cluster)] == ["n1"]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "partition"])
@virtual()
async def test_a_pop_is_undone_after_the_end_of_the_leader_though_no_command_comes(fault):
    async with ordered(resp_redeliver="all") as (cluster, connect):
        await trio.sleep(2)
        await say(await connect("n1"), "RPUSH q a", "BLPOP q 1")
        if fault == "kill":
            cluster.kill("n1")
        else:
            cluster.network.faults.partition("n1", ["n2", "n3"])
        await trio.sleep(20)
        assert counted(cluster, "redelivered_total", nodes=["n2", "n3"]) == 1


@pytest.mark.slow
def test_a_node_leads_after_a_power_cut_though_no_command_comes():
    async def scenario(world):
        async with world.transactions(sleepers=0, mix={"push": 1}):
            await world.sleep(0.5)
        await world.outage()
        await world.sleep(13)  # the replicas vote again after 5 s
        assert len(leaders(world.cluster)) == 1

    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("node", ["n1", "n2"])
@virtual()
async def test_each_command_is_answered_before_clients_repeat_it(node):
    """redis-py repeats a command after 5 s, so a node that is cut off has to fail it earlier."""

    async def fail(link):
        with trio.fail_after(4.5):
            assert "database ordered 0" in (await say(link, "RPUSH q a")).text

    async with ordered() as (cluster, connect), trio.open_nursery() as nursery:
        await say(await connect("n1"), "INCR n")
        await say(await connect(node), "INCR n")
        cluster.network.faults.partition(node, [each for each in cluster.names if each != node])
        for _ in range(5):
            nursery.start_soon(fail, await connect(node))
            await trio.sleep(1.1)


@pytest.mark.slow
@virtual()
async def test_a_long_command_lets_others_wait_and_brings_back_no_pop(monkeypatch):
    """While APPEND takes 12 s, three INCRs wait for it, and the client of a push leaves.

    The list stays empty: that push is dropped, and the element that was popped does not return.
    """

    def slowly(self, node, transaction, run=LeaderTerm._run):
        yield from self._scheduler.sleep(12.0 if transaction.commands[0][0] == b"APPEND" else 0.0)
        return (yield from run(self, node, transaction))

    monkeypatch.setattr(LeaderTerm, "_run", slowly)
    async with ordered(resp_redeliver="all") as (cluster, connect):
        await say(await connect("n1"), "RPUSH q a")
        await say(await connect("n3"), "BLPOP q 1")
        links = [await connect(node) for node in ("n2", "n2", "n1", "n3")]
        for at, link in enumerate(links):
            await link.send(["INCR", at] if at else ["APPEND", "slow", "x"])
            await trio.sleep(0.1)
        leaver = await connect("n2")
        await leaver.send(["RPUSH", "q", "b"])
        await trio.sleep(0.1)
        await leaver.close()
        assert [await link.receive() for link in links] == [1] * 4
        await trio.sleep(3)
        assert await say(links[0], "LLEN q") == 0
        assert counted(cluster, "failures_total", "unavailable") == 1
        assert counted(cluster, "takeovers_total") == 1


@pytest.mark.slow
@pytest.mark.parametrize("are_lost", [False, True])
@virtual()
async def test_sleeping_pops_ask_again_only_if_probes_are_lost(monkeypatch, are_lost):
    def counting(*arguments, run=Executor.run, **options):
        runs.append(None)
        return run(*arguments, **options)

    async with ordered() as (_, connect):
        await say(await connect("n1"), "INCR n")
        runs = []
        ignore(monkeypatch, LeaderProbe if are_lost else ())
        monkeypatch.setattr(Executor, "run", counting)
        await (await connect("n2")).send(["BLPOP", "q", 0])
        await trio.sleep(5.5)
        assert len(runs) == (5 if are_lost else 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pop", "push"), [("BLPOP q 0", "RPUSH q a"), ("XREAD BLOCK 0 STREAMS q 0", "XADD q * f v")]
)
@virtual()
async def test_a_pop_is_woken_again_if_that_message_was_lost(monkeypatch, pop, push):
    async with ordered() as (_, connect):
        pusher, waiter = await connect("n1"), await connect("n2")
        await say(pusher, "INCR n")
        await waiter.send(pop.split())
        await trio.sleep(0.1)
        ignore(monkeypatch, WakePops)
        await say(pusher, push)
        await trio.sleep(0.5)
        monkeypatch.undo()
        with trio.fail_after(1):
            assert await waiter.receive()


@pytest.mark.slow
@virtual()
async def test_the_story_has_each_leader_and_a_long_script(monkeypatch):
    monkeypatch.setattr(
        "cluster.redis.ordered.actor.LONG_SCRIPT_S", 0.0
    )  # virtual time stands still
    async with ordered() as (cluster, connect):
        link = await connect("n1")
        await link.send(["EVAL", "for i = 1, 1000000 do end return 1", 0])
        assert await link.receive() == 1
        [first] = leaders(cluster)
        stories = [story_body(cluster[name].node.system.trace) for name in cluster.names]
    lines = gather([x for body in stories for x in story_episodes(body)], VOCABULARY, 100).episodes
    assert [(each.kind, each.nodes) for each in lines if each.actor == "ordered"] == [
        ("counts_as_in_sync", [first]),
        ("leads_database", [first]),
        ("long_script", [first]),
    ]
