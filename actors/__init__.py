"""An actor runtime on trio, which can be used without the cluster.

An actor consists of a **cell** (its path, mailbox and counters, which survive crashes) and a
**behaviour** (your code and state). Each run between restarts is an **incarnation** with a new
behaviour. An `ActorSystem` runs a tree of supervisors, which start actors in order, restart them
within limits and stop them in reverse order. Messages are sent through a `Ref`, and are always
traced. `docs/actors.md` is the guide.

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

Modules import only from the layers below their own, as listed in `.importlinter`.
"""

import os
import signal
import sys

# `python -m actors` runs the slow imports below before its own code can handle Ctrl-C.
if sys.argv[:1] == ["-m"] and sys.orig_argv[-len(sys.argv)] == __name__:  # noqa: SIM102
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, lambda *_: os._exit(130))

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
from actors._runtime.behaviour import Behaviour
from actors._runtime.context import Context
from actors._runtime.incarnation import BATCH
from actors._runtime.outcome import Outcome
from actors._runtime.restart import Backoff, Restart, Strategy
from actors._runtime.specs import ChildSpec, RestartLimits, Spec, SupervisorSpec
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
