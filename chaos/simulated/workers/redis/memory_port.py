"""Builds a node's Redis port for an in-memory server, and replaces its few uses of a cluster."""

import math
from collections.abc import Callable, Sequence
from itertools import count
from typing import Any, Final, override

import trio

from actors import Ref
from actors.tracing import TraceLog
from chaos.simulated.workers.redis.memory_state import VALUE_MAX, MemoryState
from chaos.simulated.workers.redis.refusals import RefusingState
from cluster.client import Consistency
from cluster.config.redis_ports import PortKind
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.access.access_control import AccessControl
from cluster.gateway.access.identity_file import Identities
from cluster.redis.core.commands.answers import OK, Answer, ErrorCause, Problem, encoded
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.table import RedisCommand, Trait
from cluster.redis.core.event_setting import is_on
from cluster.redis.core.ordered.events.survey import EventSurvey
from cluster.redis.core.ordered.transactions import LOAD_EVENT_SETTING, Ending, TransactionOutcome
from cluster.redis.core.refused_commands import RefusedCommand
from cluster.redis.messages import (
    EndedTransaction,
    ListDatabases,
    ReadEventSetting,
    RunTransaction,
    StoreEventSetting,
    SurveyEvents,
)
from cluster.redis.port.client import RespClient
from cluster.redis.port.command_log import CommandLog
from cluster.redis.port.connection.executor import RespConnection
from cluster.redis.port.handlers import Services
from cluster.redis.port.ordered import OrderedAccess, OrderedCall
from cluster.redis.port.pipelines import PipelineStream
from cluster.redis.port.publisher import Publisher
from cluster.redis.port.records.repeats import RepeatGuard
from cluster.redis.port.reports.durability import Durability
from cluster.redis.port.reports.refusals import RefusalLog
from cluster.redis.port.reports.server import Reports
from cluster.redis.port.scripts import Scripts
from cluster.redis.port.transactions.execution import Transactions
from cluster.services.inboxes import NodeRefs
from cluster.services.node_clock import NodeClock
from cluster.services.node_context import NodeContext

SETTINGS: Final = {"appendonly": "no", "maxclients": "10000", "proto-max-bulk-len": str(VALUE_MAX)}
SENTINEL: Final = "mymaster", {PortKind.ORDERED: "127.0.0.1:6379"}
COPIES: Final = 2
"""The primary and its replica."""
_WAIT_AT_REPLICA: Final = "ERR {} cannot be used with replica instances."
_IN_INFO: Final = {
    RefusingState.READONLY: (b"\nrole:master", b"\nrole:slave"),
    RefusingState.LOADING: (b"\nloading:0", b"\nloading:1"),
}


def build_services(server: MemoryState) -> Services:
    """Return what the connections of a server share."""
    environment, cluster, registry = server.environment, _Cluster(server), Registry()
    node = NodeContext(
        node_id=server.name, boot=1, registry=registry, new_id=count(1).__next__,
        environment=NodeClock(environment, server.name, 0, registry, lambda *_: None),
        refs=NodeRefs.found_by(lambda name: _Actor(name, server), absent=["journal"]),
        trace=TraceLog(server.name, prefix=1), log=lambda *_, **__: True, happened=lambda *_: None,
    )  # fmt: skip
    publisher = _Publisher(node, server.channels, cluster)
    scripts = Scripts(None, server.rng, server.script_limits)
    log, refusals = CommandLog(node), _Refusals(node, server.note_refusal)
    return Services(
        store=None,
        keyspace=None,
        cluster=cluster,
        access_control=AccessControl(
            server.name, Identities(), node.environment, registry, threads=False
        ),
        reports=Reports(cluster, log, environment.now, SETTINGS, SENTINEL, refusals=refusals),
        scripts=scripts,
        publisher=publisher,
        ordered=_Access(server, node, scripts, publisher),
        value_max=VALUE_MAX,
        request_max=2 * VALUE_MAX,
        wall_ms=environment.wall_ms,
    )


class MemoryPortConnection(RespConnection):
    """The port's connection, which also follows the state of its server."""

    def __init__(
        self, server: MemoryState, services: Services, transactions: Transactions,
        client: RespClient, stream: PipelineStream, start: Callable[[], object],
    ) -> None:  # fmt: skip
        super().__init__(services, transactions, client, stream, start, _PlainErrors())
        self._server: Final = server
        self._wrote_at_s = -math.inf
        """When its last write ended, which is what WAIT waits for. Infinite during a write."""

    @override
    async def answer(self, requests: Sequence[Sequence[bytes]] = ()) -> None:
        await super().answer(requests)
        self._wrote_at_s = min(self._wrote_at_s, self._server.environment.now())

    @override
    def _refusal(self, command: RedisCommand, words: Sequence[bytes]) -> Problem | None:
        if command.is_write:
            self._wrote_at_s = math.inf
        is_queued = self._transaction.is_open and Trait.UNQUEUED not in command.traits
        return super()._refusal(command, words) or self._server.refusal_of(
            command, words, is_queued=is_queued
        )

    @override
    async def _handle(self, name: str, arguments: Sequence[bytes], services: Services) -> Answer:
        if name in ("wait", "waitaof"):
            return await self._wait(name, arguments, services)
        if name == "role" and RefusingState.READONLY in self._server.refusals:
            return [b"slave", b"127.0.0.1", 6379, b"connected", 0]
        answer = await super()._handle(name, arguments, services)
        if name == "info" and isinstance(answer, bytes):
            for refusal in self._server.refusals:
                answer = answer.replace(*_IN_INFO.get(refusal, (b"", b"")))
        return answer

    async def _wait(self, name: str, arguments: Sequence[bytes], services: Services) -> Answer:
        if RefusingState.READONLY in self._server.refusals:
            return Problem(_WAIT_AT_REPLICA.format(name.upper()), cause=ErrorCause.CLUSTER)
        durability = _Durability(
            services.ordered.node, services.cluster, services.reports.refusals, self._client,
            may_block=services.may_block,
        )  # fmt: skip
        try:
            if name == "waitaof":
                return await durability.wait_for_disks(arguments)
            answer = await durability.wait(arguments)
        except CommandError as error:
            return error.problem
        if int(arguments[0]) > 0 and services.may_block:
            for database in self._server.databases.values():
                database.replicate(self._wrote_at_s)
        return answer


class _PlainErrors(RepeatGuard):
    """Unlike a node, Redis sends LOADING even if the client may then repeat a write."""

    @override
    def may_be_repeated(self, *, is_answered: bool, is_followed: bool) -> bool:
        return True


class _Durability(Durability):
    @override
    async def _members_and_copies(self) -> tuple[list[str], int]:
        return [], COPIES

    @override
    async def _count_disks(self, *_: object, **__: object) -> int:
        return 0


class _Publisher(Publisher):
    """A single server is its own majority."""

    @property
    @override
    def _needed(self) -> int:
        return 0


class _Refusals(RefusalLog):
    def __init__(self, node: NodeContext, note: Callable[[RefusedCommand, str], None]) -> None:
        super().__init__(node)
        self._note: Final = note

    @override
    def _record(self, refusal: RefusedCommand, error: str, *_: object, **__: object) -> None:
        self._note(refusal, error)


class _Access(OrderedAccess):
    """Runs transactions in the connection's own task."""

    def __init__(
        self, server: MemoryState, node: NodeContext, scripts: Scripts, publisher: Publisher
    ) -> None:
        super().__init__(node, scripts, publisher, redeliver="none")
        self._server: Final = server

    @override
    async def run(self, call: OrderedCall) -> None:
        began_s = trio.current_time()
        outcome = await self._server.database(call.request.database).run(call)
        now_s = trio.current_time()
        ended = EndedTransaction(0, outcome, outcome.ending.word, now_s - began_s)
        self._end_calls([call], ended, began_s, now_s)


class _Actor(Ref[Any]):
    """Stands for a node's actors. It answers as `ordered` does, and ignores mere notices."""

    def __init__(self, path: str, server: MemoryState) -> None:
        self.path = path
        self._server: Final = server

    @override
    def tell(self, message: object, **_: int) -> bool:
        return True

    @override
    async def ask(self, request: object, **_: object) -> Any:
        server = self._server
        match request:
            case ListDatabases():
                return [*server.databases]
            case ReadEventSetting():
                return server.event_setting
            case SurveyEvents():
                return EventSurvey(is_on(server.event_setting), {}, ())
            case StoreEventSetting():
                server.event_setting = request.setting
                return None
            case RunTransaction() if request.transaction.commands == LOAD_EVENT_SETTING:
                server.database(request.database).events.follow(server.event_setting)
                return TransactionOutcome(Ending.DONE, [encoded(OK)])
            case RunTransaction():
                return server.database(request.database).execute(request.transaction)
        raise NotImplementedError(type(request).__name__)


class _Cluster:
    """The `ClusterQueries` of a single server that has only ordered databases."""

    timeout_s: Final = 1.0
    write_level: Final = Consistency.ONE

    def __init__(self, server: MemoryState) -> None:
        self._server: Final = server

    async def read(self, keys: Sequence[bytes]) -> list[None]:
        return [None] * len(keys)

    async def ask(self, topic: str, *_: object, **__: object) -> dict[str, Any]:
        databases = self._server.databases
        if topic == "databases":
            return {"databases": [_totals(n, databases[n].ttls_ms()) for n in sorted(databases)]}
        used = sum(each.rows.table.size_bytes for each in databases.values())
        limit = max(used - 1, 1) if RefusingState.OOM in self._server.refusals else 0
        ring = {"members": 1, "partitions": 1, "partitions_without_quorum": 0}
        return {"ready": True, "memory_bytes": used, "memory_max": limit, **ring}


def _totals(number: int, ttls_ms: dict[bytes, int]) -> dict[str, int]:
    left_ms = [each for each in ttls_ms.values() if each >= 0]
    mean_ms = sum(left_ms) // max(len(left_ms), 1)
    return {
        "database": number,
        "keys": len(ttls_ms),
        "expires": len(left_ms),
        "avg_ttl_ms": mean_ms,
    }
