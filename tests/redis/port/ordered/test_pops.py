"""Pops that block: when they wake, in which order, and for whom."""

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.link import ErrorReply
from chaos.simulated.watch import behaviour_of
from cluster.errors import ClusterError, ConnectionLost
from cluster.redis.core.ordered.leading.term import LeaderTerm
from cluster.redis.ordered.actor import OrderedActor
from cluster.redis.port.ordered import OrderedAccess
from tests.redis.port.ordered.kit import ask, counted, ordered
from tests.redis.port.ports import say

QUEUE_OF_KOMBU = ("q", "q\x06\x163")
"""The keys of one queue of kombu: the list `q`, and its list for priority 3."""


async def blocked(link, *words):
    """Send a command and let it arrive; returns the link, with the answer still unread."""
    await link.send(words)
    await trio.sleep(0.1)
    return link


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pop", "push", "answer"),
    [
        ("BLPOP other q 0", "RPUSH q a b", ["q", "a"]),
        ("BRPOP q 5", "RPUSH q a b", ["q", "b"]),
        ("BLMOVE q to LEFT LEFT 0", "RPUSH q a b", "a"),
        ("BRPOPLPUSH q to 0", "RPUSH q a b", "b"),
        ("BZPOPMIN q 0", "ZADD q 2 b 1 a", ["q", "a", "1"]),
        ("XREAD BLOCK 0 STREAMS s $", "XADD s 2-0 f v", [["s", [["2-0", ["f", "v"]]]]]),
    ],
)
@virtual()
async def test_a_pop_wakes_at_once(pop, push, answer):
    async with ordered() as (_, connect):
        await say(await connect("n1"), "XADD s 1-0 f old")
        waiter, pusher = await blocked(await connect("n2"), *pop.split()), await connect("n3")
        await say(pusher, push)
        with trio.fail_after(0.05):
            assert await waiter.receive() == answer


@pytest.mark.slow
@virtual()
async def test_pops_keep_their_order_when_another_node_takes_over():
    """Seed 2000653 of the swarm with `only_ordered`."""
    async with ordered() as (cluster, connect):
        await say(await connect("n1"), "GET k")
        nodes = ["n2", "n1", "n3", "n3", "n2", "n1"]
        waiters = [await blocked(await connect(node), "BLPOP", "q", 0) for node in nodes]
        sender = behaviour_of(cluster["n3"], "ordered", OrderedActor)._core.sender(16)
        sender.route.lead_instead("n1")
        await trio.sleep(1.5)
        assert counted(cluster, "takeovers_total") == 2
        waiters.append(await blocked(await connect("n1"), "BLPOP", "q", 0))
        await say(await connect("n2"), "RPUSH q 0 1 2 3 4 5 6")
        assert [(await each.receive())[1] for each in waiters] == [*"0123456"]


@pytest.mark.slow
@pytest.mark.parametrize("pushes", [["RPUSH q 0 1 2 3 4 5"], [f"RPUSH q {n}" for n in range(6)]])
@virtual()
async def test_pops_are_served_in_the_order_in_which_they_came(pushes):
    async with ordered() as (_, connect):
        nodes = ["n2", "n1", "n3", "n3", "n2", "n1"]
        waiters = [await blocked(await connect(node), "BLPOP", "q", 0) for node in nodes]
        await trio.sleep(5)
        pusher = await connect("n3")
        for push in pushes:
            await say(pusher, push)
        with trio.fail_after(0.1):
            assert [await each.receive() for each in waiters] == [["q", str(n)] for n in range(6)]


@pytest.mark.slow
@virtual()
async def test_a_pop_ends_with_its_timeout_and_the_commands_behind_it_follow():
    async with ordered() as (_, connect):
        link, began = await connect("n1"), trio.current_time()
        assert await link.ask([["INCR", "n"], ["BLPOP", "q", "1.5"], ["INCR", "n"]], 9) == [
            1,
            None,
            2,
        ]
        assert 1.5 <= trio.current_time() - began < 1.6
        assert await say(link, "MULTI", "BLPOP q 0", "EXEC") == [None]
        assert (await say(link, "BLPOP n 0")).text.startswith("WRONGTYPE")
        assert (await say(link, "BLPOP q -1")).text == "ERR timeout is negative"


@pytest.mark.slow
@pytest.mark.parametrize("pop", ["BLPOP k 2", "BZPOPMIN k 2", "XREAD BLOCK 2000 STREAMS k $"])
@virtual()
async def test_a_pop_goes_on_waiting_when_its_key_gets_another_type(pop):
    async with ordered() as (_, connect):
        waiter = await blocked(await connect("n2"), *pop.split())
        await say(await connect("n1"), "SET k text")
        assert await waiter.receive() is None


@pytest.mark.slow
@pytest.mark.parametrize("node", ["n1", "n2"])
@virtual()
async def test_a_client_that_has_left_gets_no_element(node):
    async with ordered() as (cluster, connect):
        pusher = await connect("n1")
        await say(pusher, "GET k")
        gone = await blocked(await connect(node), "BLPOP", "q", 0)
        next_one = await blocked(await connect("n3"), "BLPOP", "q", 0)
        assert "blocked_clients:1" in await say(await connect(node), "INFO clients")
        await gone.send(["PING"])
        await gone.close()
        await trio.sleep(0.001)  # or the push may arrive before the close
        await say(pusher, "RPUSH q a b")
        with trio.fail_after(0.05):
            assert await next_one.receive() == ["q", "a"]
        assert await say(pusher, "LRANGE q 0 -1") == ["b"]
        assert counted(cluster, "blocked") == 0


def delay_commands(monkeypatch, name, seconds):
    """Let leaders wait before each transaction that begins with the command `name`."""

    def slowly(self, node, transaction, run=LeaderTerm._run):
        yield from self._scheduler.sleep(seconds if transaction.commands[0][0] == name else 0.0)
        return (yield from run(self, node, transaction))

    monkeypatch.setattr(LeaderTerm, "_run", slowly)


@pytest.mark.slow
@pytest.mark.parametrize("has_slept", [False, True])
@virtual()
async def test_a_pop_takes_nothing_if_its_client_leaves_just_before_its_batch(
    monkeypatch, has_slept
):
    delay_commands(monkeypatch, b"RPUSH", 0.21)
    async with ordered(1, resp_redeliver="none") as (_, connect):
        pusher = await connect("n1")
        leaver = await connect("n1")
        if has_slept:
            await blocked(leaver, "BLPOP", "q", 0)
        await blocked(pusher, "RPUSH", "q", "a")
        if not has_slept:
            await leaver.send(["BLPOP", "q", 0])
        await trio.sleep(0.1)
        await leaver.close()
        assert await pusher.receive() == 1
        await trio.sleep(1)
        assert await say(pusher, "LRANGE q 0 -1") == ["a"]


@pytest.mark.slow
@pytest.mark.parametrize("behind", [[], [["PING"]]])
@virtual()
async def test_an_element_comes_back_if_its_client_leaves_during_the_commit(monkeypatch, behind):
    delay_commands(monkeypatch, b"BLPOP", 0.2)
    async with ordered(1, resp_redeliver="all") as (_, connect):
        pusher = await connect("n1")
        await say(pusher, "RPUSH q a")
        leaver = await blocked(await connect("n1"), "BLPOP", "q", 0)
        for words in behind:
            await leaver.send(words)
        await leaver.close()
        assert await say(pusher, "LLEN q") == 0
        await trio.sleep(12)
        assert await say(pusher, "LRANGE q 0 -1") == ["a"]


@pytest.mark.slow
@virtual()
async def test_an_element_comes_back_if_it_never_reaches_the_port(monkeypatch):
    async with ordered(1, resp_redeliver="all") as (_, connect):
        pusher = await connect("n1")
        worker = await connect("n1")
        await say(pusher, "RPUSH q a")
        with monkeypatch.context() as patches:
            patches.setattr(OrderedAccess, "_take_outcomes", lambda *_: None)
            await blocked(worker, "BLPOP", "q", 0)
        assert await say(pusher, "LLEN q") == 0
        await trio.sleep(12)
        assert await say(pusher, "LRANGE q 0 -1") == ["a"]


@virtual()
async def test_a_write_that_gets_late_during_a_roll_call_needs_its_client(monkeypatch):
    """In a roll call the port tells which clients have left. Here its answer is held back.

    Meanwhile the client of INCR has left, so that command is not executed.
    """
    delay_commands(monkeypatch, b"SET", 0.3)
    async with ordered(1) as (_, connect):
        first, waiter, leaver = [await connect("n1") for _ in range(3)]
        await say(first, "GET count")
        checks = []
        with monkeypatch.context() as patches:
            patches.setattr(OrderedAccess, "_check_clients", lambda *check: checks.append(check))
            await blocked(first, "SET", "k", "v")
            await blocked(waiter, "BLPOP", "q", 0)
            await blocked(leaver, "INCR", "count")
            await leaver.close()
            await trio.sleep(0.6)
        [check] = checks
        OrderedAccess._check_clients(*check)
        await first.receive()
        assert await say(first, "GET count") is None


@pytest.mark.slow
@virtual()
async def test_no_pop_is_sent_until_the_port_answers_a_roll_call(monkeypatch):
    async with ordered(1, resp_redeliver="none") as (_, connect):
        leaver = await blocked(await connect("n1"), "BLPOP", "q", 0)
        waiter = await blocked(await connect("n1"), "BLPOP", "q", 0)
        with monkeypatch.context() as patches:
            patches.setattr(OrderedAccess, "_check_clients", lambda *_: None)
            await leaver.close()
            await say(await connect("n1"), "RPUSH q a")
            await trio.sleep(0.5)
        with trio.fail_after(5):
            assert await waiter.receive() == ["q", "a"]


@pytest.mark.slow
@virtual()
async def test_the_pops_of_a_silent_node_take_nothing_and_hold_up_others_only_briefly():
    async with ordered() as (cluster, connect):
        pusher = await connect("n1")
        await say(pusher, "GET k")
        for _ in range(5):
            await blocked(await connect("n2"), "BLPOP", "q", 0)
        waiter = await blocked(await connect("n3"), "BLPOP", "q", 0)
        cluster.network.faults.partition("n2", ["n1", "n3"])
        await say(pusher, "RPUSH q a b")
        with trio.fail_after(0.5):
            assert await waiter.receive() == ["q", "a"]
        assert await say(pusher, "LRANGE q 0 -1") == ["b"]


@pytest.mark.slow
@virtual()
async def test_a_pop_goes_on_waiting_when_the_leader_dies():
    async with ordered() as (cluster, connect):
        await say(await connect("n1"), "GET k")
        waiter = await blocked(await connect("n2"), "BLPOP", "q", 0)
        cluster.kill("n1")
        await say(await connect("n3"), "RPUSH q a")
        with trio.fail_after(1.5):
            assert await waiter.receive() == ["q", "a"]


@pytest.mark.slow
@virtual()
async def test_a_node_that_stops_ends_the_connections_of_its_pops_at_once():
    async with ordered() as (cluster, connect):
        waiter = await blocked(await connect("n2"), "BLPOP", "q", 0)
        with trio.fail_after(1.5):
            await cluster.stop("n2")
        with pytest.raises(ConnectionLost):
            await waiter.receive()


@pytest.mark.slow
@pytest.mark.parametrize("lines", [["BRPOP q 0.001"], ["LPUSH q a"], ["MULTI", "DEL q", "EXEC"]])
@virtual()
async def test_a_node_that_stops_ends_busy_connections_without_an_error(lines):
    async def work(link):
        while True:
            assert type(await say(link, *lines)) is not ErrorReply

    async with ordered() as (cluster, connect), trio.open_nursery() as nursery:
        link = await connect("n2")
        nursery.start_soon(cluster.stop, "n2")
        with pytest.raises(ConnectionLost):
            await work(link)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("which", "keys", "then", "left"),
    [
        ("kombu", QUEUE_OF_KOMBU, "", ["a", "b"]),
        ("kombu", QUEUE_OF_KOMBU, "LLEN q", ["a"]),
        ("kombu", QUEUE_OF_KOMBU, "waits", ["a"]),
        ("kombu", ["q"], "", ["a"]),
        ("none", QUEUE_OF_KOMBU, "", ["a"]),
        ("all", ["q"], "", ["a", "b"]),
    ],
)
@virtual()
async def test_an_element_comes_back_if_its_node_dies_before_its_client_goes_on(
    which, keys, then, left
):
    """A worker confirms its element by a further command, or by staying connected for a while.

    `then` is what it does after its pop: nothing, a command, or waiting. `left` is the final list.
    """
    async with ordered(resp_redeliver=which) as (cluster, connect):
        worker, other = await connect("n1"), await connect("n2")
        await say(worker, "RPUSH q a b")
        assert await ask(worker, "BRPOP", *keys, 1) == ["q", "b"]
        if then == "waits":
            await trio.sleep(5)
        elif then:
            await say(worker, then)
        cluster.kill("n1")
        assert await say(other, "LRANGE q 0 -1") == ["a"]
        await trio.sleep(12)
        assert await say(other, "LRANGE q 0 -1") == left


@pytest.mark.slow
@virtual()
async def test_a_client_that_goes_on_keeps_its_element_though_another_transaction_has_failed():
    async with ordered(1, resp_redeliver="all", ordered_bytes_max=16 << 20) as (_, connect):
        worker, other = await connect("n1"), await connect("n1")
        await ask(other, "SET", "large", "x" * 1_000_000)
        assert await say(worker, "RPUSH q a", "BLPOP q 1") == ["q", "a"]
        assert "at most" in (await say(other, "MULTI", *["GET large"] * 40, "EXEC")).text
        await say(worker, "PING")
        await trio.sleep(15)
        assert await say(other, "LLEN q") == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_node_lost", "then", "left"),
    [(True, "closes", 1), (True, "goes on", 0), (True, "stays", 0), (False, "closes", 0)],
)
@virtual()
async def test_an_element_comes_back_if_its_client_leaves_soon_after_another_node_was_lost(
    is_node_lost, then, left
):
    """kombu may try to record its task at that node, by an older connection, and then drop it."""
    async with ordered() as (cluster, connect):
        if is_node_lost:
            cluster.kill("n3")
        worker, other = await connect("n1"), await connect("n2")
        await say(other, "RPUSH q a")
        assert await ask(worker, "BRPOP", *QUEUE_OF_KOMBU, 1) == ["q", "a"]
        await trio.sleep(30)
        assert await say(other, "LLEN q") == 0
        if then == "goes on":
            await say(worker, "PING")
        await trio.sleep(120 if then == "stays" else 0)
        await worker.close()
        await trio.sleep(15)
        assert await say(other, "LLEN q") == left


@pytest.mark.slow
@virtual()
async def test_a_pop_wakes_at_once_though_its_leader_was_replaced_while_it_was_idle():
    """Seed 1301011 of the swarm with `only_ordered`."""
    async with ordered() as (cluster, connect):
        pusher = await connect("n2")
        waiter = await blocked(await connect("n1"), "BLPOP", "q", 0)
        await say(pusher, "GET k")
        sender = behaviour_of(cluster["n2"], "ordered", OrderedActor)._core.sender(16)
        sender.route.lead_instead("n1")
        await say(pusher, "RPUSH q a")
        assert counted(cluster, "takeovers_total", nodes=["n2"]) == 1
        with trio.fail_after(0.3):
            assert await waiter.receive() == ["q", "a"]


@virtual()
async def test_a_blocked_client_that_the_node_drops_is_not_told_that_it_has_closed():
    async with ordered(1) as (cluster, connect):
        link, answers = await connect("n1"), []
        port = cluster["n1"].node.system.cell("resp").current._behaviour

        async def pop():
            with pytest.raises(ClusterError):
                answers.append(await say(link, "BLPOP list 0"))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(pop)
            await trio.sleep(0.5)
            (pipeline,) = port._answering
            pipeline.overrun()
        assert not answers
