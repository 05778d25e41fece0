"""The node context of an actor that is tested alone."""

import itertools

import attrs

from actors.testing import Harness
from actors.tracing import TraceLog
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.access.access_control import AccessControl
from cluster.gateway.access.identity_file import Identities
from cluster.services.inboxes import NodeRefs
from cluster.services.node_clock import NodeClock
from cluster.services.node_context import NodeContext

OPTIONAL = (
    *("failure_detector", "anti_entropy", "hint_queue"),
    *("history", "resp", "journal"),
)


class SettlingHarness(Harness):
    """Lets each message be a batch of its own, as for an idle actor."""

    def _handle(self, message, chain, reply):
        super()._handle(message, chain, reply)
        self.settle()


class LateRefs:
    """Stands for `NodeRefs`, and finds an actor when it is needed: tests make them later."""

    def __init__(self, find, absent):
        self._find = find
        self._absent = absent

    def __getattr__(self, name):
        if name not in attrs.fields_dict(NodeRefs):
            raise AttributeError(name)
        return None if name in self._absent else self._find(name)


def open_gatekeeper(context):
    """Return the access control of a node without identities."""
    return gatekeeper_of(context, Identities())


def gatekeeper_of(context, identities):
    """Return the access control of a node with these identities."""
    return AccessControl(
        context.node_id, identities, context.environment, context.registry, threads=False
    )


def context_of(actor, environment, *, log=None, events=None, boot=1, absent=OPTIONAL):
    """Create the context of the node n1.

    Args:
        actor: finds other actors by name.
        environment: the environment of the machine.
        log: receives (level, line) for each line for people.
        events: receives the events.
        boot: the boot id of the node.
        absent: actors that the node does not have.
    """
    registry = Registry()
    trace = TraceLog("n1", prefix=1, clock=environment.now)
    lines, happened = [] if log is None else log, [] if events is None else events

    def say(level, text, peer="", depth=1):
        lines.append((level, text))
        return True

    return NodeContext(
        node_id="n1",
        boot=boot,
        environment=NodeClock(environment, "n1", 500, registry, say, trace),
        registry=registry,
        refs=LateRefs(actor, absent),
        new_id=itertools.count(1).__next__,
        trace=trace,
        log=say,
        happened=lambda *event: happened.append(event),
    )
