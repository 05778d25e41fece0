"""Faults for tests and simulations: suspend all actors, squeeze a mailbox.

An actor made by `child` calls each callable message with its behaviour and its context. The log of
actor `a` begins with `a started 1`, where 1 is the incarnation. A plain message `x` adds `a x`.
"""

import pytest
import trio

from actors import AskRefused, MailboxFull, MailboxSpec, NoSuchActor, Overflow, Ref
from actors.testing import running, virtual
from tests.actors.kit.small_actors import child, system


def start_child(behaviour, ctx):
    ctx.start_child(child("kid", behaviour.log))


def answer(_, ctx):
    ctx.reply(1)


@virtual()
async def test_suspend_all_holds_everybody_and_whoever_is_made_meanwhile():
    log = []
    async with running(system(child("a", log), child("b", log))) as s:
        s.ref("a").tell(start_child)
        await trio.sleep(1)
        s.suspend_all()
        await trio.sleep(1)
        for path in ("a", "b", "/n1/a/kid"):
            s.ref(path).tell(f"to {path}")
        made = s.make_cell(child("late", log), "/n1")
        assert made.gate is not None, "the new actor is suspended, too"
        await trio.sleep(1)
        assert not [line for line in log if " to " in line]
        s.resume_all()
        await trio.sleep(1)
        assert sorted(line for line in log if " to " in line) == [
            "a to a",
            "b to b",
            "kid to /n1/a/kid",
        ]
        assert made.gate is None, "the new actor is resumed, too"


@virtual()
async def test_an_actor_suspended_alone_stays_suspended_after_resume_all():
    log = []
    async with running(system(child("a", log), child("b", log))) as s:
        await trio.sleep(1)
        s.suspend("a")
        s.suspend_all()
        s.resume_all()
        s.ref("a").tell(1)
        s.ref("b").tell(1)
        await trio.sleep(1)
        assert log[-1] == "b 1"
        s.suspend_all()
        s.resume("a")
        await trio.sleep(1)
        assert "a 1" not in log
        s.resume_all()
        await trio.sleep(1)
        assert log[-1] == "a 1"


@virtual()
async def test_a_system_that_is_suspended_as_a_whole_stops_in_order():
    log = []
    s = system(child("a", log), child("b", log))
    async with running(s):
        s.ref("a").tell(start_child)
        await trio.sleep(1)
        s.suspend_all()
        await trio.sleep(1)
    assert log[-3:] == ["b stopping 1", "kid stopping 1", "a stopping 1"]
    assert not s.delayed_actors()


@virtual()
async def test_a_squeezed_mailbox_refuses_until_released():
    log = []
    async with running(system(child("a", log))) as s:
        ref: Ref = s.ref("a")
        await trio.sleep(1)
        s.squeeze("a")
        assert not ref.tell("refused")
        assert not ref.hand_over("refused")
        with pytest.raises(AskRefused) as caught:
            await ref.ask(answer)
        assert isinstance(caught.value.error, MailboxFull)
        assert ref.tell_control("overtakes")
        await trio.sleep(1)
        assert log[1:] == ["a overtakes"]
        assert s.introspect().children[0].refused == 3
        s.release("a")
        s.release("a")
        assert ref.tell("taken")
        await trio.sleep(1)
        assert log[-1] == "a taken"


@virtual()
async def test_a_squeezed_mailbox_lets_nobody_take_over_and_keeps_what_waits():
    log = []
    async with running(system(child("a", log))) as s:
        await trio.sleep(1)
        s.suspend("a")
        s.ref("a").tell("before")
        s.squeeze("a")
        s.resume("a")
        await trio.sleep(1)
        assert log[1:] == ["a before"]
        assert s.cell("a").free() is None, "no sender may handle a message in its own task"


@pytest.mark.parametrize("overflow", [Overflow.DROP_NEW, Overflow.DROP_OLD])
@virtual()
async def test_a_squeezed_mailbox_that_drops_counts_so(overflow):
    log = []
    spec = MailboxSpec(overflow=overflow)
    async with running(system(child("a", log, mailbox=spec))) as s:
        await trio.sleep(1)
        s.squeeze("a")
        assert not s.ref("a").tell("dropped")
        await trio.sleep(1)
        assert (s.introspect().children[0].dropped, log[1:]) == (1, [])


@virtual()
async def test_senders_waiting_on_a_squeezed_mailbox_get_room_on_release():
    log = []
    async with running(system(child("a", log))) as s:
        s.squeeze("a")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(s.ref("a").offer, 1)
            nursery.start_soon(s.ref("a").offer, 2)
            await trio.sleep(1)
            assert log == ["a started 1"]
            s.release("a")
        await trio.sleep(1)
        assert sorted(log[1:]) == ["a 1", "a 2"]


@virtual()
async def test_a_squeezed_mailbox_can_be_closed():
    s = system(child("a"))
    async with running(s):
        s.squeeze("a")
        cell = s.cell("a")
    cell.mailbox.release()
    assert not cell.ref.tell("a dead letter")


@virtual()
async def test_faults_of_an_actor_that_is_not_there():
    s = system(child("a"))
    async with running(s):
        for fault in (s.suspend, s.resume, s.squeeze, s.release):
            with pytest.raises(NoSuchActor, match="/n1/nobody"):
                fault("nobody")
