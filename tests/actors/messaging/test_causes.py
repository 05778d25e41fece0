# ruff: noqa: ARG002  # signatures of behaviours
"""Each way of sending records its cause, without being asked to."""

import random

import pytest
import trio

from actors import ActorSystem, Behaviour, ChildSpec, Ref, SupervisorSpec
from actors.testing import running, virtual


class Receiver(Behaviour):
    never_waits = True

    def receive(self, ctx, message):
        pass


class Sender(Behaviour):
    """Sends one message from its handler, one from a task, and one when it settles."""

    never_waits = True

    def __init__(self, send):
        self.send = send

    def receive(self, ctx, message):
        self.send(ctx.lookup("receiver"), "from the handler")
        ctx.start_task(self.send_later, ctx)

    async def send_later(self, ctx):
        await trio.sleep(1.5)  # the actor handles its next message meanwhile
        self.send(ctx.lookup("receiver"), "from the task")

    def settled(self, ctx):
        self.send(ctx.lookup("receiver"), "after the batch")


@pytest.mark.parametrize("send", [Ref.tell, Ref.tell_control, Ref.hand_over])
@virtual()
async def test_the_cause_is_the_message_that_the_sender_has_got(send):
    children = (ChildSpec("receiver", Receiver), ChildSpec("sender", lambda: Sender(send)))
    system = ActorSystem("n1", SupervisorSpec("", children), rng=random.Random(0))
    async with running(system):
        for message in ("first", "second"):
            await trio.sleep(1)
            send(system.ref("sender"), message)
        await trio.sleep(2)
        sent = system.trace.where(kind="send", actor="/n1/receiver")
    got = system.trace.where(kind="send", actor="/n1/sender")
    assert [each.cause_id for each in got] == [0, 0], "they come from outside"
    first, second = (each.message_id for each in got)
    # Handler and batch of the first message, the same of the second, and then their two tasks.
    assert [each.cause_id for each in sent] == [first, first, second, second, first, second]
