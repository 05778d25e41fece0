"""Consumers that block: when they wake, and in which order."""

import pytest
import trio

from actors.testing import virtual
from tests.redis.port.ordered.kit import counted, ordered
from tests.redis.port.ports import say


async def consumers(connect, nodes, group="g"):
    """Create a group; returns a blocked consumer at each of these nodes, oldest first."""
    await say(await connect("n1"), f"XGROUP CREATE s {group} $ MKSTREAM")
    links = [await connect(node) for node in nodes]
    for name, link in enumerate(links):
        await link.send(f"XREADGROUP GROUP {group} {name} COUNT 1 BLOCK 0 STREAMS s >".split())
        await trio.sleep(0.01)
    return links


async def received_id(link):
    """Return the id of the entry that a consumer gets."""
    [(_stream, [(entry_id, _fields)])] = await link.receive()
    return entry_id


@pytest.mark.slow
@virtual()
async def test_each_group_serves_its_consumers_in_turn_and_wakes_no_crowd():
    async with ordered() as (cluster, connect):
        crowd = await consumers(connect, ["n3", "n1", "n2"] * 5)
        (other,), link = await consumers(connect, ["n2"], "h"), await connect("n1")
        before = counted(cluster, "commits_total")
        await say(link, "MULTI", *(f"XADD s {ms} f v" for ms in (1, 2, 3)), "EXEC")
        with trio.fail_after(0.1):
            assert [await received_id(each) for each in (*crowd[:3], other)] == [
                "1-0",
                "2-0",
                "3-0",
                "1-0",
            ]
        await trio.sleep(0.1)
        assert counted(cluster, "commits_total") - before <= 6


@pytest.mark.slow
@pytest.mark.parametrize("node", ["n1", "n2"])
@virtual()
async def test_polls_that_find_nothing_commit_nothing(node):
    async with ordered() as (cluster, connect):
        await say(await connect("n1"), "XGROUP CREATE s g $ MKSTREAM")
        link = await connect(node)
        await say(link, "XGROUP CREATECONSUMER s g ada")
        await trio.sleep(5)  # each node that has started looks for a leader, by a commit
        before = counted(cluster, "commits_total")
        await say(link, "BRPOP q 1")
        await say(link, "RPOP q")
        await say(link, "XAUTOCLAIM s g ada 0 -")
        await say(link, "XREADGROUP GROUP g ada BLOCK 1500 STREAMS s >")
        (consumer,) = await say(link, "XINFO CONSUMERS s g")
        assert consumer[consumer.index("idle") + 1] < 100
        assert counted(cluster, "commits_total") == before


@pytest.mark.slow
@pytest.mark.parametrize("end", ["XGROUP DESTROY s g", "DEL s", "FLUSHDB", "PEXPIRE s 0"])
@virtual()
async def test_all_consumers_learn_that_their_group_is_gone(end):
    async with ordered(1) as (_, connect):
        links = await consumers(connect, ["n1"] * 3)
        await say(await connect("n1"), end)
        with trio.fail_after(0.1):
            assert [(await each.receive()).text[:7] for each in links] == ["NOGROUP"] * 3


@virtual()
async def test_a_wrong_subcommand_discards_its_transaction():
    async with ordered(1) as (_, connect):
        link = await connect("n1")
        refused = await say(link, "MULTI", "XADD s 1 f v", "XGROUP DESTROY s", "EXEC")
        assert (refused.text[:9], await say(link, "XLEN s")) == ("EXECABORT", 0)
        assert "XINFO GROUPS key" in await say(link, "XINFO HELP")


@pytest.mark.slow
@virtual()
async def test_a_consumer_that_has_left_passes_its_turn_on():
    async with ordered() as (_, connect):
        gone, second = await consumers(connect, ["n2", "n3"])
        await gone.close()
        await say(await connect("n1"), "XADD s 1 f v")
        with trio.fail_after(0.1):
            assert await received_id(second) == "1-0"
