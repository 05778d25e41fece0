"""The tasks of kombu are not lost with a node, and do not return once they are recorded."""

import json
from unittest.mock import patch

import pytest
import trio

from actors import Ref
from actors.testing import virtual
from cluster.gateway.scheduling.buffer_limit import Held, Reservation
from cluster.redis.core.ordered import confirmations
from cluster.redis.core.ordered.leading.execution import Executor
from cluster.redis.core.ordered.leading.tasks import tag_of
from cluster.redis.core.ordered.transactions import Ending, TransactionOutcome, WakePops
from tests.redis.port.ordered.kit import counted, ordered
from tests.redis.port.ports import say

TASK = json.dumps({"body": "", "properties": {"delivery_tag": "t"}}, separators=(",", ":"))
RECORD = "MULTI", "ZADD app:index 1 t", "HSET app:taken t []", "EXEC"
"""The transaction by which a worker of kombu records that it has taken `TASK`."""
FAILED = TransactionOutcome(Ending.UNAVAILABLE, [b"no leader"])
BLOCKING_POP = "BRPOP q q:1 1"
POPS = BLOCKING_POP, "RPOP q"


async def taken(link, pop=BLOCKING_POP, queue="q"):
    """Push `TASK` and pop it by this link, without recording it; returns the link."""
    await say(link, f"LPUSH {queue} {TASK}")
    assert TASK in await say(link, pop)
    return link


async def returned(link, queue="q"):
    """Wait until unconfirmed pops are undone; returns how many tasks the queue has then."""
    await say(link, f"LLEN {queue}")
    await trio.sleep(12)
    return await say(link, f"LLEN {queue}")


@pytest.mark.parametrize(
    "element",
    [b'"delivery_tag"', b'{"delivery_tag": 1}', b'\xff"delivery_tag"', b'["delivery_tag",' * 99999],
    ids=len,
)
def test_other_elements_are_no_tasks(element):
    assert not tag_of([b"rpush", b"q", element])


@pytest.mark.slow
@pytest.mark.parametrize("pop", POPS)
@virtual()
async def test_a_task_comes_back_until_its_slow_worker_records_it(pop):
    async with ordered() as (cluster, connect):
        await taken(await connect("n1"), pop)
        await trio.sleep(5)
        cluster.kill("n1")
        other = await connect("n2")
        assert await returned(other) == 1
        assert await say(other, *RECORD, "LLEN q") == 0


@pytest.mark.slow
@pytest.mark.parametrize("pop", POPS)
@virtual()
async def test_a_task_comes_back_if_its_record_is_refused_and_its_worker_goes_on(pop):
    async with ordered(1, memory_max_bytes=100_000, value_max_bytes=4096) as (_, connect):
        worker, other = await taken(await connect("n1"), pop), await connect("n1")
        for key in range(100):
            await say(other, f"SET {key} {'b' * 1000}")
            await trio.sleep(0.05)
        with patch(
            "cluster.redis.core.ordered.leading.redelivery.is_held", return_value=False
        ):  # as a leader of 0.2.0
            assert "OOM" in (await say(worker if pop == "RPOP q" else other, *RECORD)).text
        assert await say(worker, pop) is None
        assert await returned(other) == 1


@pytest.mark.slow
@virtual()
async def test_a_task_comes_back_if_its_node_is_too_busy_for_its_record():
    async with ordered(1) as (_, connect):
        worker = await taken(await connect("n1"), "RPOP q")
        with patch.object(Ref, "hand_over", return_value=False):
            assert "mailbox" in (await say(worker, *RECORD)).text
        assert await say(worker, "RPOP q") is None
        assert await returned(worker) == 1


@pytest.mark.slow
@pytest.mark.parametrize("pop", POPS)
@virtual()
async def test_a_task_comes_back_if_the_memory_for_clients_has_no_room_for_its_record(pop):
    """Seed 6100058 of the swarm found it."""
    async with ordered(1) as (_, connect):
        worker, other = await taken(await connect("n1"), pop), await connect("n1")
        with patch.object(Reservation, "grow", lambda held, _: held.kind is not Held.TRANSACTION):
            assert "no room" in (await say(worker if pop == "RPOP q" else other, *RECORD)).text
        assert await say(worker, pop) is None
        assert await returned(other) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("more", "left"), [((), 1), (("GET other",), 0)])
@virtual()
async def test_a_task_comes_back_if_its_record_is_too_large_but_not_for_other_commands(more, left):
    """With `more` commands in it, the failed transaction does not count as the record of a task."""
    async with ordered(1, value_max_bytes=4096) as (_, connect):
        worker = await taken(await connect("n1"), "RPOP q")
        large = f"HSET app:taken t {'b' * 5000}"
        assert "EXECABORT" in (await say(worker, *RECORD[:2], large, *more, "EXEC")).text
        assert await say(worker, "RPOP q") is None
        assert await returned(worker) == left


@pytest.mark.slow
@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.parametrize("case", ["elsewhere", "copies", "unrecorded"])
@virtual()
async def test_a_task_comes_back_wherever_its_record_fails(case, closes):
    """The record fails at another node, beside a copy of the task, or after an unrecorded task."""
    async with ordered() as (_, connect):
        other = await connect("n1" if case == "copies" else "n2")
        if case == "copies":
            await taken(await connect("n1"), "BRPOP copy 1", "copy")
        elif case == "unrecorded":
            await say(await taken(await connect("n1")), "BRPOP q 6")
        worker = await taken(await connect("n1"))
        with patch.object(Executor, "run", return_value=FAILED):
            assert "no leader" in (await say(other, *RECORD)).text
        await (worker.close() if closes else say(worker, BLOCKING_POP))
        assert await returned(other) == 1


@pytest.mark.slow
@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.parametrize("fault", ["none", "lost notice", "dead", "long away"])
@pytest.mark.parametrize("is_new_list", [False, True])
@virtual()
async def test_an_unrecorded_first_task_comes_back_unless_all_nodes_are_well(
    is_new_list, fault, closes
):
    async with ordered() as (cluster, connect):
        worker, other = await connect("n1"), await connect("n2")
        if not is_new_list:
            await say(await taken(await connect("n1")), *RECORD)
        if fault in ("dead", "long away"):
            cluster.kill("n2")
        await trio.sleep(confirmations.WARY_S + 10 if fault == "long away" else 1)
        await taken(worker)
        if fault == "lost notice":
            with (
                patch.object(Executor, "run", return_value=FAILED),
                patch.object(confirmations, "RecordsFailed", WakePops),
            ):
                assert "no leader" in (await say(other, *RECORD)).text
        await (worker.close() if closes else say(worker, BLOCKING_POP))
        assert await returned(await connect("n3")) == (fault != "none")


@pytest.mark.slow
@pytest.mark.parametrize(("records", "left"), [(1, 1), (2, 0)])
@virtual()
async def test_copies_of_a_task_in_two_queues_need_two_records(records, left):
    async with ordered() as (cluster, connect):
        await taken(await connect("n1"))
        await taken(await connect("n1"), "BRPOP copy 1", "copy")
        await say(await connect("n1"), *RECORD * records)
        cluster.kill("n1")
        other = await connect("n2")
        assert (await returned(other), await say(other, "LLEN copy")) == (left, left)


@pytest.mark.slow
@pytest.mark.parametrize("node", ["n1", "n3"])
@virtual()
async def test_a_clean_restart_brings_back_no_task_of_a_program_that_records_none(node):
    async with ordered() as (cluster, connect):
        if node == "n3":
            await cluster.stop("n3")
            await cluster.start("n3", seeds=("n1",), resp="0.0.0.0:6379")
            await cluster.wait_reachable("n1", "n2", "n3")
        await (await taken(await connect("n1"))).close()
        await trio.sleep(0.1)
        if node == "n1":
            await cluster.stop("n1")
        assert await returned(await connect("n2")) == 0


@pytest.mark.slow
@pytest.mark.parametrize("was_recorded", [False, True])
@virtual()
async def test_only_the_last_task_returns_if_its_worker_leaves_as_a_node_crashes(was_recorded):
    async with ordered() as (cluster, connect):
        worker, other = await taken(await connect("n1")), await connect("n2")
        await say(worker, "BRPOP q 6")
        if was_recorded:
            await taken(worker)
            await say(other, *RECORD)
        await (await taken(worker)).close()
        await trio.sleep(0.1)
        cluster.kill("n3")
        assert await returned(other) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("which", "count"), [("kombu", 2), ("all", 0), ("none", 0)])
@virtual()
async def test_pops_that_could_lose_a_task_are_counted(which, count):
    async with ordered(1, resp_redeliver=which) as (cluster, connect):
        link = await taken(await connect("n1"))
        await say(link, "RPUSH q job 1", "ZADD z 1 job", *["BLPOP q 0.1"] * 3, "BZPOPMIN z 1")
        assert counted(cluster, "unprotected_pops_total") == count


@pytest.mark.slow
@virtual()
async def test_a_member_comes_back_with_its_score():
    async with ordered(resp_redeliver="all") as (cluster, connect):
        await say(await connect("n1"), "ZADD z -0.5 job", "BZPOPMIN z 1")
        cluster.kill("n1")
        assert await say(await connect("n2"), "BZPOPMIN z 20") == ["z", "job", "-0.5"]
