# ruff: noqa: ARG002  # signatures of behaviours and callbacks
"""An exception that is not an `Exception` stops the system in order, and `run` raises it."""

import signal

import pytest
import trio
import trio.testing

from actors import AskError, Behaviour
from actors._errors import single
from tests.actors.kit.small_actors import Get, Script, boom, child, group, system

ERRORS = {
    "exit": lambda: SystemExit(3),
    "interrupt": KeyboardInterrupt,
    "pytest": lambda: pytest.fail.Exception("failed"),
    "group": lambda: BaseExceptionGroup("both", [SystemExit(3), ValueError()]),
}
PLACES = (
    "factory", "started", "receive", "hand_over", "timer", "settled", "stopping", "task", "then",
    "child", "on_crash", "on_slow", "on_timers",
)  # fmt: skip


def run(main):
    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


async def be_slow(*_):
    await trio.sleep(0.1)


class Raiser(Behaviour):
    """Calls `reach` with the name of each place in which an actor runs application code."""

    never_waits = True

    def __init__(self, reach):
        self.reach = reach
        reach("factory")

    async def started(self, ctx):
        self.reach("started")
        ctx.set_timer("timer", 1, "timer")
        ctx.start_task(self.task, then=lambda _: self.reach("then"))
        ctx.start_child(child("child")).tell(lambda *_: self.reach("child"))

    async def task(self):
        self.reach("task")

    def receive(self, ctx, message):
        self.reach(message)

    def settled(self, ctx):
        self.reach("settled")

    async def stopping(self, ctx):
        self.reach("stopping")


@pytest.mark.parametrize("kind", ERRORS)
@pytest.mark.parametrize("place", PLACES)
def test_run_raises_the_exception_after_stopping_the_other_actors(place, kind):
    error, log, raised = ERRORS[kind](), [], []

    def reach(here):
        if here == place and not raised:
            raised.append(here)
            raise error

    s = system(
        child("first", log),
        group("inner", child("raiser", factory=lambda: Raiser(reach))),
        child("crasher"),
        on_crash=lambda _: reach("on_crash"),
        on_slow=lambda _: reach("on_slow"),
        on_timers=lambda _: reach("on_timers"),
    )
    raiser, crasher = s.cell("inner/raiser"), s.ref("crasher")

    async def drive():
        raiser.ref.tell("receive")
        crasher.tell(be_slow)
        crasher.tell(boom)
        await trio.sleep(2)
        raiser.ref.hand_over("hand_over")
        log.append("the caller continues")
        await trio.sleep(1)
        s.stop()

    async def main():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(drive)
            with pytest.raises(BaseExceptionGroup) as caught:
                await s.run()
            nursery.cancel_scope.cancel()
        assert repr(single(caught.value)) == repr(error)

    run(main)
    assert log[-1] == "first stopping 1"
    assert ("the caller continues" in log) == (place in {"hand_over", "stopping"})
    assert (raiser.incarnation, raiser.restarts, len(s.timers)) == (1, 0, 0)


def test_askers_fail_at_once_and_the_trace_names_the_exception():
    s, failed_at = system(child("a")), []

    def leave(*_):
        raise SystemExit(3)

    async def ask(ref, request, delay_s):
        await trio.sleep(delay_s)
        with pytest.raises(AskError):
            await ref.ask(request)
        failed_at.append(trio.current_time())

    async def main():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask, s.ref("a"), Script(lambda _, ctx: ctx.take_reply()), 0)
            nursery.start_soon(ask, s.ref("a"), Script(leave), 1)
            nursery.start_soon(ask, s.ref("a"), Get(), 2)
            with pytest.raises(BaseExceptionGroup):
                await s.run()

    run(main)
    assert failed_at == [1, 1, 2]
    assert [record.outcome for record in s.trace.where(kind="stop")] == ["SystemExit"]


def test_an_actor_restarts_although_the_crash_hook_raised_in_another_task():
    log = []
    s = system(child("a", log), on_crash=lambda _: pytest.fail("crashed"))

    async def main():
        async with trio.open_nursery() as nursery:
            await nursery.start(s.run)
            with pytest.raises(pytest.fail.Exception):
                s.crash("a")
            await trio.sleep(1)
            s.stop()

    run(main)
    assert log == ["a started 1", "a started 2", "a stopping 2"]


def test_ctrl_c_during_a_stop_still_stops_the_remaining_actors():
    log = []

    class Interrupted(Behaviour):
        async def started(self, ctx):
            ctx.set_timer("stop", 1, "stop")

        def receive(self, ctx, message):
            s.stop()

        async def stopping(self, ctx):
            # Trio raises a signal that arrives in its own code in the main task.
            trio.lowlevel.enable_ki_protection(lambda: signal.raise_signal(signal.SIGINT))()
            await trio.sleep(1)

    s = system(child("first", log), child("last", factory=Interrupted))
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(BaseExceptionGroup) as caught:
            run(s.run)
    finally:
        signal.signal(signal.SIGINT, previous)
    assert type(single(caught.value)) is KeyboardInterrupt
    assert log == ["first started 1", "first stopping 1"]
