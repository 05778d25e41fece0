"""`hypercache actors` shows the trees, and what each of the six subsystems is waiting for."""

import json

import pytest
import trio

from actors.testing import virtual
from cluster.management.control.actor_topic import SUBSYSTEMS
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster


async def state(shell, node, actor):
    ran = await shell.run("actors", node, actor, "--json")
    assert (ran.code, ran.err) == (0, "")
    assert b"secret" not in ran.out
    return json.loads(ran.out)


async def rows(shell, node, actor):
    (table,) = (await state(shell, node, actor))["tables"].values()
    return table["rows"]


@virtual()
async def test_it_says_why_a_node_is_suspected_and_when_its_hints_are_replayed():
    async with memory_cluster() as cluster, cluster.client() as cache:
        shell = SimulatedShell(cluster)
        await trio.sleep(3)
        cluster.kill("n3")
        await trio.sleep(1.5)
        await cache.set("secret", "secret")
        await trio.sleep(0.5)

        n3, n2 = await rows(shell, "n1", "failure_detector")
        assert (n2["member"], n2["state"], n2["dead_in_s"]) == ("n2", "alive", None)
        assert (n3["member"], n3["state"], n3["connected"]) == ("n3", "suspect", False)
        assert 2 <= n3["last_answer_s"] <= 4.1
        assert n3["dead_in_s"] == pytest.approx(3, abs=0.1)
        assert n3["why"] == "no connection to it, and no answer through n2"

        (hints,) = [row for node in ("n1", "n2") for row in await rows(shell, node, "hint_queue")]
        assert (hints["peer"], hints["hints"], hints["next_batch_in_s"]) == ("n3", 1, None)
        assert hints["replay"] == "0.2 s after n3 is reachable again"
        assert hints["oldest_s"] + hints["expires_in_s"] == pytest.approx(3 * 3600, abs=0.01)

        story = json.loads((await shell.run("story", "--json")).out)["rows"]
        (suspects,) = (row for row in story if row["kind"] == "suspects")
        first = suspects["evidence"][0]
        assert (first["reason"], {first["node"], *first["helpers"]}) == ("link_down", {"n1", "n2"})
        assert suspects["why"].startswith(first["text"])

        for actor in sorted(SUBSYSTEMS):
            assert (await state(shell, "n1", actor))["facts"]
            ran = await shell.run("actors", "n1", actor)
            assert (ran.code, ran.out.split(b"\n")[1].split()[:2]) == (
                0,
                [actor.encode(), b"running"],
            )


@pytest.mark.slow
@pytest.mark.parametrize("actor", [*sorted(SUBSYSTEMS), "peers"])
@virtual()
async def test_a_stuck_actor_is_reported_as_stuck(actor):
    async with memory_cluster() as cluster:
        shell, system = SimulatedShell(cluster), cluster["n1"].node.system
        target = "--target", cluster._address_of("n1")
        system.suspend(actor)
        await shell.run("actors", "n1", actor, *target)
        await trio.sleep(3)
        ran = await shell.run("actors", "n1", actor, "--json", *target)
        body = json.loads(ran.out)
        assert (ran.code, body["problem"], body["facts"]) == (3, "stuck", {})
        assert body["unanswered"].startswith(f"{actor} is stuck")
        tree = (await shell.run("actors", "n1", *target)).out.decode()
        states = {row[1]: row[2] for row in map(str.split, tree.splitlines())}
        assert [name for name in states if states[name] == "stuck"] == [actor]
        system.resume(actor)


@virtual()
async def test_it_answers_while_the_control_actor_is_frozen():
    async with memory_cluster() as cluster:
        shell, system = SimulatedShell(cluster), cluster["n1"].node.system
        system.suspend("control")
        assert (await state(shell, "n1", "control"))["runtime"]["state"] == "suspended"
        assert (await state(shell, "n1", "ring_keeper"))["facts"]["epoch"] == 1
        system.resume("control")


@virtual()
async def test_the_tree_counts_restarts_and_names_a_silent_member():
    async with memory_cluster() as cluster:
        shell = SimulatedShell(cluster)
        cluster["n1"].crash("anti_entropy")
        cluster.kill("n3")
        await trio.sleep(1)
        ran = await shell.run("actors")
        header, *lines = (line.split("\t") for line in ran.out.decode().splitlines())
        table = {(x[0], x[1]): dict(zip(header, x, strict=True)) for x in lines}
        assert {key for key in table if table[key]["restarts"] != "0"} == {("n1", "anti_entropy")}
        assert {(node, actor) for node in ("n1", "n2") for actor in SUBSYSTEMS} <= table.keys()
        assert (ran.code, "n3 does not answer" in ran.err) == (3, True)
        body = json.loads((await shell.run("actors", "--json")).out)
        assert (list(body["nodes"]), list(body["errors"])) == (["n1", "n2"], ["n3"])

        assert (await state(shell, "n1", "peers"))["tables"] == {}
        for wrong, error in (["n9"], "no member 'n9'"), (["n1", "hints"], "no actor 'hints'"):
            ran = await shell.run("actors", *wrong)
            assert (ran.code, error in ran.err) == (2, True)


@virtual()
async def test_open_rounds_and_pulls_name_the_peers_that_they_wait_for():
    async with memory_cluster() as cluster, cluster.only("n1") as cache:
        shell, system = SimulatedShell(cluster), cluster["n3"].node.system
        system.suspend("replicator")
        await cache.set("secret", "secret")
        (round_,) = [row for node in ("n1", "n2") for row in await rows(shell, node, "replicator")]
        assert (round_["kind"], round_["keys"], round_["waits_for"]) == ("WriteRound", 1, ["n3"])

        cluster.kill("n2")
        await cluster.start("n2")
        await trio.sleep(2)
        pulls = await state(shell, "n2", "rebalancer")
        n1, n3 = pulls["tables"]["sources"]["rows"]
        assert (n1["partitions"], n3["partitions"]) == (0, pulls["facts"]["recovering"])
        assert (n3["state"], n3["partitions"]) == ("awaiting a page", 256)
        system.resume("replicator")
