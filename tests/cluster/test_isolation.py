"""Actors share nothing that changes, and send no callbacks, except what is listed here."""

import socket
from contextlib import asynccontextmanager
from copy import deepcopy
from fnmatch import fnmatch
from functools import cache, partial
from types import MethodType, MethodWrapperType, SimpleNamespace

import pytest
import trio

from actors.introspection import actors
from actors.testing import virtual
from chaos.simulated import cluster as simulated
from cluster.assembly.node import Node
from cluster.assembly.wiring import Wiring
from cluster.redis.port import ordered
from tests.cluster.kit.reach import Mail, shared
from tests.redis.port.ports import ports, say

ALLOWED = {
    # reason: actors, then classes and methods
    "metrics: every actor counts": ("*", "Registry MetricFamily Counter Gauge Histogram"),
    "the log and the ids of the trace: every actor writes": (
        "*",
        "Wiring.log Wiring.log_suppressed Wiring.happened EventLog ThrottledLog count.__next__",
    ),
    "a write buffer of the trace: it sums repeats, and its methods return nothing": (
        "*",
        "ClientFailures",
    ),
    "plug-in errors, crashes and incidents are telemetry like the log: only reports read them": (
        "*",
        "PluginFailures ActorHealth BugListeners Incidents",
    ),
    "clock, network and disk are the machine's": (
        "*",
        (
            "NodeClock AgreedTime SimulatedEnvironment MemoryTransport MemoryConnection Processor "
            "MemoryNetwork MemoryFiles"
        ),
    ),
    "access rules and limits hold for all ports at once": (
        "*",
        "AccessControl IdentityResolver Principal Usages InFlight KeptBytes ClientTurns FairLine",
        "UnreadReplies ClientBudget",
    ),
    "subscribers are refs, like the names of actors, and outlive a crash": ("*", "Subscribers"),
    "a stuck node turns requests away at all ports at once": ("front_door resp", "RequestGate"),
    "`READONLY` reads need no message": ("replicator resp", "ReplicaReader"),
    "the node above the actors knows their names and its address, and ends them": (
        "*",
        "Wiring.local Node._bind_address Node._client_environment Node._on_bound Node._is_stopping",
        "Node._on_outdated Node._on_fenced Node._hand_over_ledger Node._make_standby",
    ),
    "a message for several peers is encoded once": ("peers link-* front_door session-*", "Codec"),
    "an idle link writes a lone part of `ordered` without a message": ("*", "Link.write_part"),
    "frozen, with a dict or list that is filled once": ("*", "RingView Hello"),
}
ALLOWED_CALLBACKS = {"ClientBatch.on_taken", "ClientBatch.on_unanswered"}
ALLOWED_CALLBACKS |= {"LinkUp.write_part", "PeerUp.write_part", "MembersChanged.up[].write_part"}
"""They limit the requests that wait, or write a frame. As messages, each frame would cost more."""
ALLOWED_TO_KEEP = {
    # A sender may keep these parts of its messages, as long as no actor changes them.
    "Outgoing.header": "one header serves many frames",
    "SendRing.header": "one header serves many frames",
    "Outgoing.messages[]": "a link only encodes them, and their sender may have to resend them",
    "FromPort.messages[]": "`ordered` only reads a call that is no pop, and the port awaits it",
    "Replies.replies[]": "the reply cache keeps them for retries",
    "_Answered.message.body": "a session only encodes the answer to a control topic",
}


@cache
def allowed_for(actor):
    """Return the names of the classes and methods that `ALLOWED` lets this actor share."""
    rows = [row for row in ALLOWED.values() if any(fnmatch(actor, each) for each in row[0].split())]
    return {name for _, *names in rows for name in " ".join(names).split()}


def is_allowed(actor, thing):
    is_method = isinstance(thing, (MethodType, MethodWrapperType))
    return (thing if is_method else type(thing)).__qualname__ in allowed_for(actor)


@asynccontextmanager
async def busy_node(monkeypatch):
    """Yield a node that has loaded its disk, and has clients, hints and a pop that blocks."""
    absent = Wiring.absent.fget
    monkeypatch.setattr(Wiring, "absent", property(lambda wiring: absent(wiring) - {"history"}))
    options = {"data_dir": "disk", "remove_dead_after_s": 3600}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with ports(**options) as (cluster, connect), trio.open_nursery() as nursery:
            await cluster.stop("n1")
            monkeypatch.setattr(simulated, "Node", partial(Node, http_listeners=[listener]))
            await cluster.start("n1", seeds=("n2",), resp="0.0.0.0:6379", **options)
            await cluster.serving()
            await cluster.ask("n1", "sync")
            await say(await connect("n1"), "set a 1", "readonly", "get a", "subscribe news")
            await say(await connect("n2"), "publish news 1")
            popper = await connect("n1")
            await say(popper, "select 16", "rpush list 1")
            nursery.start_soon(say, popper, "blpop empty 0")
            async with cluster.client("n1", direct=False) as cache:
                await cache.control("overview", node="n1")
                cluster.kill("n3")
                await trio.sleep(1)
                await cache.set_many({f"k{number}": "value" for number in range(20)})
                await trio.sleep(5)
                assert (await cluster.ask("n1", "hints"))["total"]
                yield cluster["n1"].node
            nursery.cancel_scope.cancel("the pop would block for ever")


@pytest.mark.slow
@virtual()
async def test_no_two_actors_reach_the_same_mutable_object(monkeypatch):
    mail = Mail(monkeypatch, "n1", is_allowed)
    async with busy_node(monkeypatch) as node:
        names = {each.path.rpartition("/")[2] for each in actors(node.system.introspect())}
        assert {"journal", "resp", "http", "ordered", "history", "ring_tender", "link-1"} <= names
        found = shared(node, is_allowed)
        assert not found, "\n".join(map(repr, found))
        assert {"FromPort", "TransactionsEnded", "CheckClients", "ClientsLeft"} <= mail.kinds
        assert mail.callbacks <= ALLOWED_CALLBACKS
        kept = mail.kept_by_senders(node)
        assert not {way for way in kept if not way.startswith(tuple(ALLOWED_TO_KEEP))}


@pytest.mark.slow
@virtual()
async def test_a_call_that_the_port_does_not_copy_stays_unchanged(monkeypatch):
    sent, message_for = [], ordered._message_for

    def recorded(calls, chain):
        message = message_for(calls, chain)
        if message is calls[0].request:
            sent.append((message, deepcopy(message)))
        return message

    monkeypatch.setattr(ordered, "_message_for", recorded)
    lines = ["set a 1 ex 9", "get a", "watch a", "eval return(1) 0", "xadd s * f v", "lpush a 1"]
    async with ports(data_dir="disk") as (cluster, connect):
        for name in cluster.names:
            link = await connect(name)
            await say(link, "select 16")
            for line in lines:
                await say(link, line)
            await say(link, "multi", "incr a", "exec")
            await say(link, "sadd b 1", "spop b")
    assert len(sent) > 3 * len(lines)
    assert all(message == copy for message, copy in sent)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["tell", "tell_control", "hand_over"])
@virtual()
async def test_a_planted_callback_and_a_kept_list_are_found_in_a_message(monkeypatch, way):
    async with ports(1) as (cluster, _):
        node = cluster["n1"].node
        mail = Mail(monkeypatch, "n1", is_allowed)
        kept = []
        node.system.cell("ordered").current._behaviour.planted = kept
        send = getattr(node._wiring.node.refs.resp, way)
        send(Slotted((kept, lambda: None)))
        assert mail.callbacks == {"Slotted.held[]"}
        kept.append("later")
        assert mail.kept_by_senders(node) == {"changed Slotted.held[]"}


class Slotted:
    __slots__ = ("held",)

    def __init__(self, held):
        self.held = held


@pytest.mark.slow
@pytest.mark.parametrize(
    "hide",
    [
        pytest.param(lambda it: SimpleNamespace(deep={"key": (it,)}), id="attribute"),
        pytest.param(Slotted, id="slot"),
        pytest.param(lambda it: lambda: it, id="closure"),
        pytest.param(lambda it: it.note, id="bound method"),
        pytest.param(lambda it: partial(len, it), id="partial"),
    ],
)
@virtual()
async def test_planted_sharing_is_found(hide):
    async with ports(1, data_dir="disk") as (cluster, _):
        node = cluster["n1"].node
        unsaved = node.ledger.unsaved
        node.system.cell("journal").current._behaviour.planted = hide(unsaved)
        (found,) = shared(node, is_allowed)
        assert found.thing is unsaved
        assert found.ways.keys() == {"journal", "replicator"}
