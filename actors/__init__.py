"""A small, complete actor runtime on trio, which can be used without the cluster.

An actor is a **cell** (name, mailbox, counters; survives crashes) and a **behaviour** (your code
and its state; created by a factory for every incarnation). Actors are reached through a `Ref`:
`tell` never waits, `ask` returns an answer or raises one of four errors, and `offer` waits for room
in the mailbox, for messages from a network. A tree of supervisors (`SupervisorSpec`, `ChildSpec`)
starts actors in order, restarts them within limits, and stops them in reverse order under one
deadline. An `ActorSystem` runs such a tree. Every message leaves trace records (`actors.tracing`);
`python -m actors FILE` prints them. `actors.introspection` shows what a system does now;
`actors.testing` has probes, a harness without trio and virtual time from a seed.

Two actors, one of which asks the other::

    import random

    import trio

    from actors import ActorSystem, Behaviour, ChildSpec, Request, SupervisorSpec
    from actors.tracing import write_ring

    class Take(Request[int]):
        pass

    class Stock(Behaviour):
        def __init__(self):
            self.left = 3

        def receive(self, ctx, message):
            self.left -= 1
            ctx.reply(self.left)

    class Till(Behaviour):
        async def receive(self, ctx, message):
            left = await ctx.ask(ctx.lookup("stock"), Take())
            print(f"{message}: {left} left")

    async def main():
        children = (ChildSpec("stock", Stock), ChildSpec("till", Till))
        system = ActorSystem("shop", SupervisorSpec("", children), rng=random.Random())
        async with trio.open_nursery() as nursery:
            await nursery.start(system.run)  # returns when all have started
            system.ref("till").tell("tea", chain=1)
            await trio.sleep(0.1)
            system.stop()
        write_ring(system.trace, "shop.trace")  # python -m actors shop.trace --chain 1 --tree

    trio.run(main)

Inside, modules import only from the layers below their own, which `pyproject.toml` lists. Only the
five files of the actor itself import each other: a `Behaviour` gets a `Context`, the interface to
one `Incarnation` of a `Cell` in an `ActorSystem`, which creates its cells for behaviours.
"""

from actors._errors import (
    ActorError,
    ActorStopped,
    AskCycle,
    AskError,
    AskFailed,
    AskRefused,
    AskTimeout,
    InjectedCrash,
    InvalidTransition,
    MailboxFull,
    NameTaken,
    NoReply,
    NoSuchActor,
    NotAnAsk,
    OfferInHandler,
    RestartLimit,
    StartFailed,
    TraceFormatError,
    single,
)
from actors._messaging.dead_letters import DeadLetter, DeadLetters, DeadReason
from actors._messaging.hooks import CrashReport, SlowHandler
from actors._messaging.mailbox import MailboxSpec, Overflow
from actors._messaging.ref import ASK_TIMEOUT_S, Ref
from actors._messaging.reply import Askable, Reply, Request
from actors._runtime.alarm import Alarm, new_alarm
from actors._runtime.behaviour import Behaviour, ChildSpec, RestartLimits, Spec, SupervisorSpec
from actors._runtime.context import Context
from actors._runtime.incarnation import BATCH
from actors._runtime.outcome import Outcome
from actors._runtime.restart import Backoff, Restart, Strategy
from actors._runtime.system import ActorSystem
from actors._trace import TraceLog

__all__ = [
    "ASK_TIMEOUT_S",
    "BATCH",
    "ActorError",
    "ActorStopped",
    "ActorSystem",
    "Alarm",
    "AskCycle",
    "AskError",
    "AskFailed",
    "AskRefused",
    "AskTimeout",
    "Askable",
    "Backoff",
    "Behaviour",
    "ChildSpec",
    "Context",
    "CrashReport",
    "DeadLetter",
    "DeadLetters",
    "DeadReason",
    "InjectedCrash",
    "InvalidTransition",
    "MailboxFull",
    "MailboxSpec",
    "NameTaken",
    "NoReply",
    "NoSuchActor",
    "NotAnAsk",
    "OfferInHandler",
    "Outcome",
    "Overflow",
    "Ref",
    "Reply",
    "Request",
    "Restart",
    "RestartLimit",
    "RestartLimits",
    "SlowHandler",
    "Spec",
    "StartFailed",
    "Strategy",
    "SupervisorSpec",
    "TraceFormatError",
    "TraceLog",
    "new_alarm",
    "single",
]
