"""Clients of the Redis ports of a simulated cluster, for tests that also look into a port."""

import random
from contextlib import asynccontextmanager
from unittest.mock import Mock, patch

import trio

from chaos.clients.redis.stream import FRAME_BYTES_MAX, RESP_PORT, RESP_PORTS, MemoryStream
from cluster.config.redis_ports import PortKind
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.access.identity_file import Identities
from cluster.redis.core.commands.answers import Problem, decoded, encoded
from cluster.redis.port import actor
from cluster.redis.port.connection.executor import RespConnection
from cluster.redis.port.records.local_requests import LocalRequests
from cluster.redis.port.records.own_replica import LocalReads
from tests.cluster.kit.memory_cluster import memory_cluster

VALUE_MAX = 1 << 20
ORDERED_PORT = {"resp_ordered": "0.0.0.0:6380"}


@asynccontextmanager
async def redis_cluster(nodes=3, rules=None, **options):
    """Yield a cluster whose nodes have ports, and these rules for identities."""
    accepted = []

    def noted(*arguments):
        accepted.append(RespConnection(*arguments))
        return accepted[-1]

    def identities(_):
        made = Identities()
        if rules:
            made.authority.put_in_force(rules)
        return made

    with (
        patch.object(actor, "RespConnection", noted),
        patch("cluster.assembly.node.identities_of", identities),
    ):
        async with (
            memory_cluster(nodes, resp=f"0.0.0.0:{RESP_PORT}", **options) as cluster,
            trio.open_nursery() as cluster.talkers,
        ):
            cluster.accepted, cluster.hosts = accepted, 0
            yield cluster
            cluster.talkers.cancel_scope.cancel()


def services_of(cluster, name="n1"):
    """Return what the connections of a node's port share."""
    node = cluster[name].node
    return node.system.cell("resp").current._behaviour._services


async def talker(cluster, name="n1", port=PortKind.ALL):
    """Connect a new host to the port of a node."""
    cluster.hosts += 1
    host = f"talker{cluster.hosts}"
    address = f"{name}:{RESP_PORTS[port]}"

    async def hold(task_status):
        async with cluster.network.transport(host).dial(address, timeout_s=5) as end:
            task_status.started(MemoryStream(end, Uncut()))
            await trio.sleep_forever()

    stream = await cluster.talkers.start(hold)
    await trio.sleep(0.01)
    (own,) = [each for each in cluster.accepted if each._client.remote.startswith(f"{host}:")]
    own._client.protocol = 3  # HELLO would need a password first
    return Talker(stream, own)


class Uncut(random.Random):
    """Lets a pipeline arrive in one piece."""

    def random(self):
        return 1.0


class Talker:
    """Call it with a command to get the answer. `connection` and `client` are the node's side."""

    def __init__(self, stream, connection):
        self.stream, self.connection, self.client = stream, connection, connection._client
        self.services = connection._services
        self._buffer = bytearray()

    async def __call__(self, line, *words):
        """Execute a command and return its answer; `line` is split at blanks, `words` are not."""
        answer = (await self.many([*line.encode().split(), *words]))[0]
        return f"-{answer}" if isinstance(answer, Problem) else answer

    async def many(self, *commands):
        """Send several commands at once, and return their answers."""
        await self.stream.send_all(b"".join(map(encoded, commands)))
        return [await self.receive() for _ in commands]

    async def receive(self):
        """Return the next answer or message; raises `EOFError` if the node has closed."""
        buffer, at, left = self._buffer, 0, 1
        while left or at > len(buffer):
            if (end := buffer.find(b"\r\n", at)) < 0:
                if not (data := await self.stream.receive_some(FRAME_BYTES_MAX)):
                    raise EOFError
                buffer += data
                continue
            kind, line, at, left = chr(buffer[at]), buffer[at + 1 : end], end + 2, left - 1
            if kind == "$":
                at += int(line) + 2
            elif kind in "*~>%":
                left += int(line) * (2 if kind == "%" else 1)
        data, buffer[:at] = bytes(buffer[:at]), b""
        return decoded(data)


class NoReplicas:
    """The replicas of a node that owns no key."""

    def peek(self, _):
        return None

    def may_own(self, _):
        return False

    is_first_owner = may_own


def requests_to(replicator, timeout_s=5.0):
    """Return local requests for a replicator that is a fake."""
    own = LocalReads(NoReplicas(), Registry(), int)
    return LocalRequests(
        replicator,
        trio.current_time,
        1,
        timeout_s,
        Mock(),
        gate=Mock(submit_local=replicator.tell),
        node_id="n1",
        own=own,
        registry=Registry(),
    )
