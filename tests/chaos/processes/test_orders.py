"""Commands to a process: executed in order, held while it is paused, and dropped when it ends."""

import attrs
import pytest
import trio

from chaos.errors import NotPossible
from chaos.processes.orders import PAUSE, RESUME, OrderFailed, OrderQueue
from cluster.errors import InvalidValue, Timeout


@attrs.define
class FakeProcess:
    """The parts of a node process that an order queue uses.

    `seen` lists the executed actions. The action named by `refuses` is rejected, and the one named
    by `loses` times out.
    """

    id: str = "n1"
    running: bool = True
    seen: list[str] = attrs.field(factory=list)
    slow_s: float = 0.0
    refuses: str = ""
    loses: str = ""

    def pause(self):
        self.seen.append("pause")

    def resume(self):
        self.seen.append("resume")

    async def send(self, process, order):
        assert process is self
        await trio.sleep(self.slow_s)
        if order["action"] == self.refuses:
            raise InvalidValue("no such thing")
        if order["action"] == self.loses:
            raise Timeout("too slow")
        self.seen.append(order["action"])


def orders(*names):
    return [{"action": name} for name in names]


@pytest.fixture
def process():
    return FakeProcess()


@pytest.fixture
def queue(process, nursery):
    made = OrderQueue(process, process.send)
    nursery.start_soon(made.work)
    return made


async def test_orders_are_carried_out_in_order_and_confirmed(queue, process, autojump_clock):
    process.slow_s = 1
    for order in orders("a", "b", "c"):
        queue.give(order)
    await queue.confirmed()
    assert process.seen == ["a", "b", "c"]
    assert trio.current_time() == 3
    await queue.confirmed()
    assert trio.current_time() == 3


async def test_a_command_is_sent_without_the_caller_waiting_for_it(queue, process, autojump_clock):
    queue.give({"action": "a"})
    await trio.sleep(1)
    assert process.seen == ["a"]


async def test_commands_for_a_paused_process_wait_until_it_resumes(queue, process):
    for order in (PAUSE, *orders("a", "b")):
        queue.give(order)
    await queue.confirmed()
    assert process.seen == ["pause"]
    assert queue.paused
    queue.give(RESUME)
    queue.give({"action": "c"})
    await queue.confirmed()
    assert process.seen == ["pause", "resume", "a", "b", "c"]
    assert not queue.paused


async def test_held_orders_come_before_later_ones(queue, process):
    for order in (PAUSE, *orders("a"), RESUME, *orders("b")):
        queue.give(order)
    await queue.confirmed()
    assert process.seen == ["pause", "resume", "a", "b"]


async def test_an_order_that_fails_is_told_once_to_who_waits(queue, process):
    process.refuses, process.loses = "bad", "lost"
    for order in orders("bad", "good"):
        queue.give(order)
    with pytest.raises(NotPossible, match="n1 refuses action=bad: no such thing"):
        await queue.confirmed()
    await queue.confirmed()
    queue.give({"action": "lost"})
    with pytest.raises(OrderFailed, match="n1 did not do action=lost: too slow"):
        await queue.confirmed()
    assert process.seen == ["good"]


async def test_a_process_that_is_gone_takes_its_orders_with_it(queue, process, autojump_clock):
    process.slow_s = 1
    for order in orders("a", "b"):
        queue.give(order)
    await trio.sleep(0.5)
    process.running = False
    process.loses = "a"
    queue.forget()
    queue.give({"action": "c"})
    await queue.confirmed()
    process.running = True
    queue.give({"action": "d"})
    await queue.confirmed()
    assert process.seen == ["d"]
