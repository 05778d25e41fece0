# ruff: noqa: ARG002  # signatures of behaviours
"""Handing over: an idle actor that never waits handles a message in the task of the sender."""

import gc
import random
import weakref

import trio

from actors import ActorSystem, Behaviour, ChildSpec, MailboxSpec, Restart, SupervisorSpec
from actors.testing import running, virtual


class Quick(Behaviour[object]):
    """Logs `(message, name of the running task)` for each message, and "settled" for each batch."""

    never_waits = True

    def __init__(self, log):
        self.log = log

    def receive(self, ctx, message):
        if message == "boom":
            raise ValueError("boom")
        if isinstance(message, trio.Event):
            message.set()
        self.log.append((message, trio.lowlevel.current_task().name))
        if callable(message):
            message(ctx)

    def settled(self, ctx):
        self.log.append("settled")


class Slow(Behaviour[object]):
    def __init__(self, log):
        self.log = log

    async def receive(self, ctx, message):
        await trio.sleep(1)
        self.log.append(message)


def system_of_one(log, behaviour=Quick, capacity=4):
    spec = ChildSpec("a", lambda: behaviour(log), mailbox=MailboxSpec(capacity=capacity))
    return ActorSystem("n1", SupervisorSpec("", (spec,)), rng=random.Random(0))


@virtual()
async def test_an_idle_actor_has_handled_it_when_the_call_returns():
    log = []
    async with running(system_of_one(log)) as s:
        await trio.sleep(1)
        assert s.ref("a").hand_over("x", chain=7)
        assert [entry if isinstance(entry, str) else entry[0] for entry in log] == ["x", "settled"]
        kinds = [(r.kind, r.chain_id) for r in s.trace.chain(7)]
        assert kinds == [("send", 7), ("deliver", 7), ("handle", 7)]


@virtual()
async def test_order_holds_when_mail_waits_already():
    log = []
    async with running(system_of_one(log)) as s:
        await trio.sleep(1)
        s.ref("a").tell("first")
        s.ref("a").hand_over("second")
        assert log == [], "not past mail that waits"
        await trio.sleep(1)
        assert [entry[0] for entry in log if entry != "settled"] == ["first", "second"]


@virtual()
async def test_an_actor_whose_handlers_wait_gets_it_by_its_mailbox():
    log = []
    async with running(system_of_one(log, Slow)) as s:
        await trio.sleep(1)
        assert s.ref("a").hand_over("x")
        assert log == []
        await trio.sleep(2)
        assert log == ["x"]


@virtual()
async def test_a_suspended_actor_handles_nothing():
    log = []
    async with running(system_of_one(log)) as s:
        await trio.sleep(1)
        s.suspend("a")
        assert s.ref("a").hand_over("x")
        assert log == []
        s.resume("a")
        await trio.sleep(1)
        assert log[0][0] == "x"


@virtual()
async def test_a_full_mailbox_refuses():
    log = []
    async with running(system_of_one(log, Slow, capacity=1)) as s:
        await trio.sleep(0.1)
        ref = s.ref("a")
        ref.tell("in hand")
        await trio.sleep(0.1)
        assert ref.hand_over("waits")
        assert not ref.hand_over("refused")
        assert ref.hand_over("overtakes", is_control=True)
        await trio.sleep(5)
        assert log == ["in hand", "overtakes", "waits"]


@virtual()
async def test_a_crash_is_the_actors_and_not_the_callers():
    log = []
    async with running(system_of_one(log)) as s:
        await trio.sleep(1)
        assert s.ref("a").hand_over("boom")
        await trio.sleep(5)
        (letter,) = s.dead_letters.recent
        assert (letter.message, letter.reason.value) == ("boom", "crashed")
        assert s.ref("a").hand_over("after the restart")
        assert log[0][0] == "after the restart"


@virtual()
async def test_a_handed_over_message_is_the_cause_of_its_sends_and_nested_ones_wait():
    log = []
    async with running(system_of_one(log)) as s:
        await trio.sleep(1)
        ref = s.ref("a")
        ref.hand_over(lambda ctx: ctx.ref.hand_over("nested"))
        assert len([entry for entry in log if entry != "settled"]) == 1, "one message at a time"
        ref.hand_over(lambda ctx: ctx.tell(ctx.ref, "told"), chain=9)
        await trio.sleep(1)
        (handed,) = [r for r in s.trace.chain(9) if r.kind == "deliver" and r.type == "function"]
        (told,) = [r for r in s.trace.chain(9) if r.kind == "send" and r.type == "str"]
        assert told.cause_id == handed.message_id


@virtual()
async def test_an_ended_actor_gets_a_dead_letter():
    log = []
    system = system_of_one(log)
    async with running(system) as s:
        ref = s.ref("a")
    assert not ref.hand_over("late")
    assert [letter.message for letter in system.dead_letters.recent] == ["late"]


@virtual()
async def test_a_reference_to_an_ended_actor_does_not_keep_its_state():
    made_behaviours = []

    def factory():
        behaviour = Quick([])
        made_behaviours.append(weakref.ref(behaviour))
        return behaviour

    spec = ChildSpec("a", factory, restart=Restart.TEMPORARY)
    async with running(ActorSystem("n1", SupervisorSpec("", (spec,)), rng=random.Random(0))) as s:
        await trio.sleep(1)
        ref = s.ref("a")
        ref.hand_over(lambda ctx: ctx.stop())
        await trio.sleep(1)
        gc.collect()
        assert [behaviour() for behaviour in made_behaviours] == [None]
        assert not ref.tell("late")


class Edge(Behaviour[object]):
    """Logs its messages when it settles, or, if it `waits`, a second later."""

    never_waits = True

    def __init__(self, log, waits):
        self.log = log
        self.waits = waits
        self.held = []

    def receive(self, ctx, message):
        self.held.append(message)

    def settled(self, ctx):
        if self.waits and self.held:
            return self.write()
        self.log += self.held
        self.held = []
        return None

    async def write(self):
        held, self.held = self.held, []
        await trio.sleep(1)
        self.log += [f"{each} late" for each in held]


class Source(Behaviour[object]):
    """An actor that hands a message to the edge, either in its handler or when it settles."""

    never_waits = True

    def __init__(self, edge, in_handler):
        self.edge = edge
        self.in_handler = in_handler
        self.out = []

    def receive(self, ctx, message):
        if self.in_handler:
            assert self.edge().hand_over(message)
        else:
            self.out.append(message)

    def settled(self, ctx):
        for each in self.out:
            assert self.edge().hand_over(each)
        self.out = []


def chained(log, *, waits=False, in_handler=False):
    """Return a system in which the actor `source` hands each message over to the actor `edge`."""
    children = (
        ChildSpec("edge", lambda: Edge(log, waits)),
        ChildSpec("source", lambda: Source(lambda: system.ref("edge"), in_handler)),
    )
    system = ActorSystem("n1", SupervisorSpec("", children), rng=random.Random(0))
    return system


@virtual()
async def test_a_message_sent_while_an_actor_settles_is_handled_at_once():
    log = []
    async with running(chained(log)) as s:
        await trio.sleep(1)
        s.ref("source").hand_over("x")
        assert log == ["x"]


@virtual()
async def test_with_a_message_in_hand_it_is_a_tell():
    """A hand-over from within a handler goes through the mailbox, and so is handled later."""
    log = []
    async with running(chained(log, in_handler=True)) as s:
        await trio.sleep(1)
        s.ref("source").hand_over("x")
        assert log == []
        await trio.sleep(1)
        assert log == ["x"]


@virtual()
async def test_settling_that_waits_runs_in_the_actors_own_task_and_keeps_the_order():
    log = []
    async with running(chained(log, waits=True)) as s:
        await trio.sleep(1)
        for each in "abc":
            s.ref("source").hand_over(each)
        assert log == []
        await trio.sleep(5)
        assert log == ["a late", "b late", "c late"]
        assert s.ref("edge").hand_over("d")
        await trio.sleep(5)
        assert log[-1] == "d late"


@virtual()
async def test_a_timer_of_an_actor_that_ended_a_moment_ago_is_void():
    """Both actors have 20 ticks due at one instant, but b's first timer stops b just before."""
    log = []
    children = [
        ChildSpec(name, lambda: Quick(log), restart=Restart.TEMPORARY) for name in ("a", "b")
    ]
    system = ActorSystem("n1", SupervisorSpec("", tuple(children)), rng=random.Random(0))
    async with running(system) as s:
        await trio.sleep(1)

        def set_timers(ctx):
            for number in range(20):
                ctx.set_timer(number, 1.0, "tick")

        s.ref("b").hand_over(lambda ctx: ctx.set_timer("end", 1.0, lambda ctx: ctx.stop()))
        s.ref("a").hand_over(set_timers)
        s.ref("b").hand_over(set_timers)
        await trio.sleep(2)
        assert [entry[0] for entry in log].count("tick") == 20, "only the ticks of a"
        assert not any(actor.path.endswith("b") for actor in s.introspect().children)
