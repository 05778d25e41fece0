"""A Redis client that talks to a simulated cluster, without sockets."""

from contextlib import asynccontextmanager

import trio

from actors import ActorSystem, Behaviour, ChildSpec, SupervisorSpec
from cluster.core.redis.answers import Problem, decoded
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.access.access_control import AccessControl
from cluster.gateway.access.identity_file import Identities
from cluster.gateway.redis.client import RespClient
from cluster.gateway.redis.connection import RespConnection
from cluster.gateway.redis.handlers import Services
from cluster.gateway.redis.keyspace import Keyspace
from cluster.gateway.redis.ordered import OrderedAccess
from cluster.gateway.redis.publisher import Publisher
from cluster.gateway.redis.records.local_requests import LocalRequests
from cluster.gateway.redis.records.own_copy import LocalReads
from cluster.gateway.redis.records.store import RecordStore
from cluster.gateway.redis.reports import Reports
from cluster.gateway.redis.scripts import Scripts
from cluster.gateway.redis.transactions.execution import Transactions
from cluster.services.asking import ask
from cluster.services.replicator.copy_reader import CopyReader
from tests.cluster.kit.memory_cluster import generator

VALUE_MAX = 1 << 20


class Port(Behaviour):
    """Receives the replies to local requests, as the Redis port does."""

    never_waits = True

    def __init__(self, local):
        self.local = local

    async def started(self, ctx):
        ctx.start_task(self.local.run, ctx.ref)

    def receive(self, _, message):
        self.local.take(message.replies)


@asynccontextmanager
async def local_requests(cluster, name="n1"):
    """Return the local requests of a node, which coordinates them itself."""
    node = cluster[name].node
    replicator, session_id = node._wiring.actor("replicator"), generator(3).getrandbits(64)
    door = node._wiring.actor("front_door")
    own = LocalReads(node._wiring.copy_reader, node.registry, node.environment.wall_ms)
    local = LocalRequests(
        replicator, node.environment.now, session_id, 5.0, door, own=own, registry=node.registry
    )
    port = ChildSpec("port", lambda: Port(local))
    system = ActorSystem("port", SupervisorSpec("", (port,)), rng=generator(4))
    async with trio.open_nursery() as nursery:
        await nursery.start(system.run)
        await trio.lowlevel.checkpoint()
        yield local
        system.stop()


class NoCopies(CopyReader):
    """The copies of a node that owns no key."""

    def peek(self, _):
        return None

    def may_own(self, _):
        return False

    is_first_owner = may_own


def requests_to(replicator, timeout_s=5.0):
    """Return local requests for a replicator that is a fake."""
    own = LocalReads(NoCopies(), Registry(), int)
    return LocalRequests(replicator, trio.current_time, 1, timeout_s, own=own, registry=Registry())


def services_on(cluster, cache, identities=None, name="n1", local=None):
    """Return the shared services of a node's Redis connections, with this client."""
    node = cluster[name].node
    environment = node.environment

    async def driver():
        return cache._driver

    store, rng = RecordStore(driver, 5.0, local=local), generator(1)
    identities = identities or Identities()
    publisher = Publisher(node._wiring.node, node.control.channels, store)
    scripts = Scripts(store, VALUE_MAX, environment.wall_ms, 5.0, generator(2))
    return Services(
        store=store,
        keyspace=Keyspace(store, name, scan_at(node._wiring.node), node.config.virtual_nodes, rng),
        access_control=AccessControl("n1", identities, environment, node.registry, threads=False),
        reports=Reports(store, "n1", environment.now),
        publisher=publisher,
        scripts=scripts,
        ordered=OrderedAccess(node._wiring.node, scripts, publisher, "none"),
        value_max=VALUE_MAX,
        wall_ms=environment.wall_ms,
    )


def scan_at(node):
    """Return a function that scans the keys of a node."""
    return lambda request: ask(node, "replicator", request, 5.0)


class Talker:
    """A connection; call it with a command to get the answer."""

    def __init__(self, services, number=1):
        self.client = RespClient(services.access_control, number, f"10.0.0.{number}:1")
        self.sent = []
        self.registry = Registry()
        transactions = Transactions(services, self.registry, 5.0, generator(number), may_fill=True)
        self.watches = transactions.watches
        self.connection = RespConnection(services, transactions, self.client, self, lambda: None)

    has_unsent = False

    def send_now(self, data):
        """Take answers to send, as a connection does."""
        self.sent.append(data)
        return True

    async def __call__(self, line, *words):
        """Execute a command and return its answer; `line` is split at blanks, `words` are not."""
        answer = (await self.many([*line.encode().split(), *words]))[0]
        return f"-{answer}" if isinstance(answer, Problem) else answer

    async def many(self, *commands):
        """Send several commands at once, in version 3 of the protocol, and return their answers."""
        self.client.protocol = 3
        await self.connection.answer(commands)
        data, self.sent = b"".join(self.sent), []
        return decoded(b"*%d\r\n%s" % (len(commands), data))


async def talker(services, number=1):
    """Return a connection whose client was accepted."""
    made = Talker(services, number)
    await made.client.enter()
    return made
