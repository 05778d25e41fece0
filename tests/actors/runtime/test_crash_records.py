"""A crash is recorded under the name of its error."""

import random

import trio

from actors import ActorSystem, Behaviour, ChildSpec, SupervisorSpec
from actors.testing import virtual


class Failing(Behaviour):
    def receive(self, _ctx, _message):
        raise ExceptionGroup("outer", [ExceptionGroup("inner", [OSError("no descriptor")])])


@virtual()
async def test_nurseries_do_not_hide_the_error():
    root = SupervisorSpec("", (ChildSpec("port", Failing),))
    system = ActorSystem("n1", root, rng=random.Random(0))
    async with trio.open_nursery() as nursery:
        await nursery.start(system.run)
        system.ref("port").tell("crash")
        await trio.sleep(1)
        system.stop()
    assert [each.outcome for each in system.trace.where(kind="fail")] == ["OSError"]
