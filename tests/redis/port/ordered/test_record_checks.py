"""A popped task without a record returns to its list only if the record may have failed, and once.

A worker of kombu records each task that it has popped (`RECORD`), and removes that record when the
task is done (`ACK`). A worker with `no_ack` does neither. In a check, a node asks the others
whether a record has failed there. `taken` pushes and pops a task; `returned` waits, and counts the
tasks that are back.
"""

from itertools import count

import pytest
import trio

from actors.testing import virtual
from cluster.core.types import hash_of
from cluster.redis.core.ordered.confirmations import PopConfirmations
from cluster.services.messages.front_door import Drain
from tests.redis.port.ordered.kit import counted, ordered
from tests.redis.port.ordered.test_tasks import BLOCKING_POP, RECORD, TASK, returned, taken
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

ACK = "MULTI", "ZREM app:index t", "HDEL app:taken t", "EXEC"


async def recording(connect):
    """Return a new worker of a list that has had a recorded task."""
    await taken(await connect("n1"))
    await say(await connect("n1"), *RECORD, *ACK)
    return await connect("n1")


@pytest.mark.parametrize("how", ["restart", "long away"])
@virtual()
async def test_the_node_of_a_failed_record_is_back_before_the_check(how):
    async with ordered() as (cluster, connect):
        worker = await recording(connect)
        if how == "long away":
            cluster.kill("n2")
            await trio.sleep(130)
        await taken(worker)
        if how == "restart":
            await cluster.stop("n2")
        else:
            await say(worker, "PING")
        await cluster.start("n2", seeds=("n1",), resp="0.0.0.0:6379")  # the record was refused
        await cluster.wait_reachable("n1", "n2", "n3")
        if how == "restart":
            await trio.sleep(4)
            await say(worker, "PING")
        await trio.sleep(10)
        assert await returned(await connect("n3")) == 1


@pytest.mark.parametrize("how", ["dead", "silent"])
@virtual()
async def test_a_task_with_no_ack_does_not_return_for_ever(how, monkeypatch):
    async with ordered() as (cluster, connect):
        worker = await recording(connect)
        if how == "dead":
            cluster.kill("n3")
        else:
            monkeypatch.setattr(PopConfirmations, "answer_check", lambda *_: None)
        await say(worker, f"LPUSH q {TASK}")
        times, until = 0, trio.current_time() + 40
        while trio.current_time() < until:
            times += bool(await say(worker, "BRPOP q 5"))
        assert times == 2, "the task has returned once"


@pytest.mark.parametrize(("pop", "back"), [("RPOP q", 0), ("BRPOP q 1", 1)])
@virtual()
async def test_moved_tasks_stay_moved_while_a_node_is_down(pop, back):
    """The first task of a blocking pop may be that of a worker whose record has failed."""
    async with ordered() as (cluster, connect):
        script = await recording(connect)
        tasks = [TASK.replace('"t"', f'"t{number}"') for number in range(12)]
        await say(script, "LPUSH q " + " ".join(tasks))
        cluster.kill("n3")
        for task in tasks:
            assert task in await say(script, pop)
            await say(script, f"LPUSH slow {task}")
        assert await say(script, pop) is None
        await trio.sleep(10)
        assert await returned(script) == back


@virtual()
async def test_an_acknowledged_task_stays_away_if_its_copy_has_no_ack():
    async with ordered() as (cluster, connect):
        worker = await recording(connect)
        cluster.kill("n3")
        await trio.sleep(130)
        await taken(worker)
        auditor = await taken(await connect("n1"), "BRPOP copy 1", "copy")
        await say(await connect("n1"), *RECORD, *ACK)
        await say(auditor, "BRPOP copy 1")
        await say(worker, BLOCKING_POP)
        assert await returned(worker) == 0


@pytest.mark.parametrize("before", ["nothing", "collision", "copies", "one no_ack"])
@virtual()
async def test_a_later_task_is_kept(before):
    """Whatever has happened `before`, a task returns if its record may be lost with a node.

    In a collision, the name of another list has the same lowest 16 bits in its hash.
    """
    async with ordered() as (cluster, connect):
        if before == "copies":
            worker, other = await connect("n1"), await connect("n3")
            for _ in range(3):
                await taken(worker)
                await taken(other, "BRPOP copy 1", "copy")
                await say(await connect("n1"), *RECORD, *ACK)
                await say(await connect("n3"), *RECORD, *ACK)
        else:
            worker = await recording(connect)
        if before == "collision":
            names = (f"q{n}" for n in count())
            name = next(x for x in names if (hash_of(x.encode()) - hash_of(b"q")) % 65536 == 0)
            await taken(await connect("n1"), f"BRPOP {name} 1", name)
            await say(await connect("n1"), *RECORD, *ACK)
        elif before == "one no_ack":
            await (await taken(await connect("n1"))).close()
        await trio.sleep(15)
        await taken(worker)
        cluster.kill("n2")  # with the record
        await say(worker, BLOCKING_POP)
        assert await returned(worker) == 1


@pytest.mark.slow
@pytest.mark.parametrize("is_stopped", [False, True])
@virtual()
async def test_a_node_whose_port_has_stopped_does_not_vouch_for_records(is_stopped):
    async with ordered() as (cluster, connect):
        worker = await recording(connect)
        if is_stopped:
            await cluster["n2"].node.system.ref("resp").ask(Drain())
        await taken(worker)
        await say(worker, "PING")
        await trio.sleep(10)
        assert await returned(worker) == is_stopped


@virtual()
async def test_a_clean_stop_returns_no_task_whose_client_has_gone_on():
    async with ordered() as (cluster, connect):
        worker = await recording(connect)
        for _ in range(20):
            await taken(worker)
        await say(worker, "LLEN q")
        await cluster.stop("n1")
        assert await returned(await connect("n2")) == 0


@virtual()
async def test_a_refused_command_of_another_client_returns_no_task():
    async with ordered(ordered_steps_max=10_000) as (_, connect):
        worker, other = await recording(connect), await connect("n1")
        for _ in range(20):
            await taken(worker)
        await say(worker, "LLEN q")
        await say(other, "MULTI", "SADD s " + " ".join(map(str, range(12_000))), "EXEC")
        assert await returned(other) == 0


@virtual()
async def test_a_check_does_not_shorten_the_time_in_which_a_crash_returns_a_task():
    """Found by seed 7400041 of `swarm --faults +only_ordered`."""
    async with ordered() as (cluster, connect):
        await (await taken(await recording(connect))).close()
        await trio.sleep(2)
        cluster.kill("n1")
        assert await returned(await connect("n2")) == 1


@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize("then", ["dies", "goes on", "records"])
@virtual()
async def test_a_busy_worker_that_records_its_tasks_takes_none_with_it(then, node):
    async with ordered() as (_, connect):
        worker, pooled = await taken(await connect("n1")), await connect(node)
        await say(pooled, *RECORD, *ACK)
        await taken(worker, queue="q:1")
        await trio.sleep(140)
        assert await say(pooled, "LLEN q:1") == 0
        if then == "records":
            await say(pooled, *RECORD, *ACK)
        await (worker.close() if then != "goes on" else say(worker, BLOCKING_POP))
        assert await returned(pooled, "q:1") == (then == "dies")


@virtual()
async def test_a_task_that_ends_each_worker_returns_once():
    async with ordered() as (_, connect):
        pooled, lengths = await connect("n1"), []
        await say(pooled, "LPUSH q " + TASK.replace('"t"', '"bad"'))
        for _ in range(2):
            worker = await connect("n1")
            await say(worker, f"RPUSH q {TASK}", BLOCKING_POP)
            await say(pooled, *RECORD, *ACK)
            assert "bad" in (await say(worker, BLOCKING_POP))[1]
            await worker.close()
            lengths.append(await returned(pooled))
        assert lengths == [1, 0]


@virtual()
async def test_a_copy_with_no_ack_stays_away_if_another_is_recorded_at_its_node():
    async with ordered() as (_, connect):
        await taken(await recording(connect))
        auditor = await taken(await connect("n1"), "BRPOP copy 1", "copy")
        await say(auditor, "LLEN copy")
        await say(await connect("n1"), *RECORD, *ACK)
        assert await returned(auditor, "copy") == 0


@virtual()
async def test_a_transient_reply_needs_no_check():
    async with ordered() as (cluster, connect):
        client = await connect("n1")
        cluster.kill("n3")
        reply = TASK.replace('"t"', '"t","delivery_mode":1')
        assert reply in await say(client, f"LPUSH q {reply}", BLOCKING_POP)
        assert await returned(client) == counted(cluster, "record_checks_total") == 0


@pytest.mark.parametrize("nodes", [3, 12])
@virtual()
async def test_tasks_share_one_check_of_each_other_node(nodes):
    async with ordered(nodes) as (cluster, connect):
        worker = await recording(connect)
        for _ in range(10):
            await taken(worker)
        assert await returned(worker) == 0
        assert counted(cluster, "record_checks_total") == nodes - 1
