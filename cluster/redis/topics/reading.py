"""The control topics that read ordered databases, by queries to their leaders (`inspecting`).

The name of an export begins with the node that has its rows, and other nodes forward its requests
there. While a database is still led by release 0.10.0, such a node answers for it.
"""

import base64
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, TypeAlias

import attrs
import trio

from cluster.core.identity.identity import UNRESTRICTED, Identity, Scope
from cluster.core.messages.operations import FailureDetail
from cluster.core.reserved_keys import DATABASES, database_label
from cluster.core.types import NodeId
from cluster.errors import ClusterError, InvalidValue, Unavailable
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import Topic
from cluster.redis.core.commands.answers import decoded
from cluster.redis.core.ordered.inspecting import (
    ExportPage,
    ExportRequest,
    Query,
    commit_hash,
    result_in,
    within,
)
from cluster.redis.core.ordered.log.register import Registration
from cluster.redis.core.ordered.pieces import piece_in, weight_max
from cluster.redis.core.ordered.transactions import Ending, Transaction, TransactionKind, Words
from cluster.redis.messages import (
    ContinueExport,
    ListDatabases,
    ListOldPeers,
    RescueRows,
    RunTransaction,
    ordered_ref,
)
from cluster.services.asking import ask
from cluster.services.node_context import NodeContext

Forward: TypeAlias = Callable[[NodeId, str, Mapping[str, Any], float, Identity], Awaitable[Any]]
"""Asks a member, given a topic, its arguments, a timeout and the identity that it answers for."""

ROW_SHARE: Final = 0.8
"""After this share of its timeout, `databases` gives up on one database and reports the others."""
_TOKEN_BYTES: Final = 8


@attrs.frozen
class UsedDatabases:
    """The registers of the databases that were ever used, and the peers of release 0.10.0."""

    registrations: Mapping[int, Registration]
    old_peers: list[NodeId]

    def old_reader(self, database: int) -> NodeId:
        """Return the node that answers for a database which it may still lead; else empty."""
        found = self.registrations.get(database)
        return self.old_peers[0] if self.old_peers and found and not found.term else ""


def database_in(given: Arguments) -> int:
    """The argument `database`."""
    given.need("database")
    return given.whole("database", 0, DATABASES[0], DATABASES[-1])


class OrderedTopics:
    """See the module.

    Args:
        node: this node.
        value_max: its `--value-max`.
        forward: asks another member.
    """

    def __init__(self, node: NodeContext, value_max: int, forward: Forward) -> None:
        self._node: Final = node
        self._weight_max: Final = weight_max(value_max)
        self._forward: Final = forward
        self.topics: Final[Mapping[str, Topic]] = {
            "databases": self._databases,
            "ordered_export": self._export,
        }

    async def used(self, timeout_s: float) -> UsedDatabases:
        """The ordered databases that have ever been used."""
        own = ordered_ref(self._node)
        registrations = await ask(own, ListDatabases(), timeout_s)
        return UsedDatabases(registrations, await ask(own, ListOldPeers(), timeout_s))

    async def inspect(self, database: int, query: Words, timeout_s: float) -> Any:
        """Return the result of a query; None if the database was never used.

        Raises:
            ClusterError: it cannot be read. The detail is `LASTING` if its rows are lost.
        """
        return await self._inspect(await self.used(timeout_s), database, query, timeout_s)

    async def _inspect(
        self, used: UsedDatabases, database: int, query: Words, timeout_s: float
    ) -> Any:
        if database not in used.registrations:  # a transaction would create it
            return None
        label = f"ordered database {database_label(database)}"
        if old_node := used.old_reader(database):
            raise Unavailable(f"{label} can be read only through {old_node} until that is upgraded")
        run = RunTransaction(database, Transaction([query], TransactionKind.INSPECT))
        outcome = await ask(ordered_ref(self._node), run, timeout_s)
        if outcome.ending is not Ending.DONE:
            error = Unavailable(f"{label}: {str(decoded(outcome.answers[0])).removeprefix('ERR ')}")
            raise error.with_detail(FailureDetail.LASTING)
        if not outcome.answers[0]:
            raise Unavailable(f"{label}: its leader runs an earlier release; finish the upgrade")
        return result_in(outcome.answers[0])

    async def _databases(self, given: Arguments, timeout_s: float) -> Any:
        """The ordered databases that were used, each with its leader and its number of `keys`.

        `expires` counts those that expire, `subexpiry` the hashes with fields that do, and
        `avg_ttl_ms` is an estimate. With `find`, `found` is the index of the first of those keys
        that it has. One that cannot be read has an `error`, and `is_damaged` if its rows are lost.
        If it is still stored as pages, `old_head` is a hash that identifies its last commit.
        """
        deadline = trio.current_time() + ROW_SHARE * timeout_s
        checks, keys = given.flag("check"), _keys_to_find(given)
        used = await self.used(timeout_s)
        rows: dict[int, dict[str, Any]] = {}

        async def read(database: int) -> None:
            is_seen = seen_by(given.asker, database, b"")
            seen = [(index, key) for index, key in enumerate(keys) if is_seen(key)]
            left_s = max(0.0, deadline - trio.current_time())
            found, old_node = used.registrations[database], used.old_reader(database)
            try:
                if old_node and not seen:  # it cannot find keys
                    row = await self._old_row(old_node, database, left_s, checks=checks)
                else:
                    row = await self._inspect(used, database, Query.SUMMARY.command(seen), left_s)
            except ClusterError as error:
                row = {"error": str(error), "is_damaged": error.detail == FailureDetail.LASTING}
                if found.old_head and not (found.members or old_node):
                    row |= {"is_damaged": False, "old_head": commit_hash(found.old_head)}
            rows[database] = {"database": database, **row}

        async with trio.open_nursery() as nursery:
            for database in used.registrations:
                nursery.start_soon(read, database)
        return {"node": self._node.node_id, "databases": [rows[each] for each in sorted(rows)]}

    async def _old_row(
        self, old_node: NodeId, database: int, timeout_s: float, *, checks: bool
    ) -> dict[str, Any]:
        """The row of a database as a node of release 0.10.0 reports it."""
        body = await self._forward(
            old_node, "databases", {"check": checks}, timeout_s, UNRESTRICTED
        )
        rows = {each["database"]: each for each in body["databases"]}
        if database not in rows:
            raise Unavailable(f"{old_node} does not know ordered database {database} yet")
        return dict(rows[database])

    async def _export(self, given: Arguments, timeout_s: float) -> Any:
        """The next `pieces` of a `database`, of the keys whose names have a `prefix`.

        The first request has no `export` and no `cursor`. Further ones have those of the answer
        before, and should go to its `node`, if it names one. The last answer has no `cursor`.

        With `rescue`, the export begins without a commit, from this node's own rows. The answer
        then says whether they have a change that `is_unsaved`.
        """
        database, own = database_in(given), ordered_ref(self._node)
        prefixes = given.asker.within(given.raw("prefix"))
        cursor = cursor_in(given.text("cursor"))
        request = ExportRequest(database, cursor, prefixes, self._weight_max)
        holder, _, pin = given.text("export").rpartition("/")
        if holder and holder != self._node.node_id:
            return await self._export_of(holder, pin, given, timeout_s)
        if pin:
            return _body_of(await ask(own, ContinueExport(pin, request), timeout_s))
        token = self._node.environment.entropy(_TOKEN_BYTES).hex()
        if given.flag("rescue"):
            page, is_unsaved = await ask(own, RescueRows(token, request), timeout_s)
            return _body_of(page) | {"is_unsaved": is_unsaved}
        used = await self.used(timeout_s)
        if old_node := used.old_reader(database):
            return await self._export_of(old_node, "", given, timeout_s)
        query = Query.EXPORT.command(token, cursor, prefixes, self._weight_max)
        fields = await self._inspect(used, database, query, timeout_s)
        return _body_of(ExportPage(*fields or ([], None, self._node.node_id, token)))

    async def _export_of(self, holder: NodeId, pin: str, given: Arguments, timeout_s: float) -> Any:
        """Ask another node for a page. Release 0.10.0 cannot be told which keys the asker sees."""
        arguments = {**given.given, "export": pin}
        is_old = holder in await ask(ordered_ref(self._node), ListOldPeers(), timeout_s)
        asker = UNRESTRICTED if is_old else given.asker
        body = dict(await self._forward(holder, "ordered_export", arguments, timeout_s, asker))
        if given.asker.key_prefixes:
            is_seen = seen_by(given.asker, database_in(given), b"")
            body["pieces"] = [each for each in body["pieces"] if is_seen(piece_in(each).key)]
        return body | {"export": f"{holder}/{pin or body['export']}"}


def _body_of(page: ExportPage) -> dict[str, Any]:
    cursor = page.cursor and page.cursor.hex()
    name = f"{page.node}/{page.pin}"
    return {"export": name, "node": page.node, "pieces": [*page.pieces], "cursor": cursor}


def _keys_to_find(given: Arguments) -> list[bytes]:
    if not given.has("find"):
        return []
    given.check_keys((), [Scope.READ])
    try:
        return [base64.b64decode(each, validate=True) for each in given.text("find").split(",")]
    except ValueError:
        raise InvalidValue(f"{given.topic}: find is not valid base64") from None


def cursor_in(text: str) -> bytes:
    """Read the cursor of a `Snapshot`; raises `InvalidValue`."""
    try:
        return bytes.fromhex(text)
    except ValueError:
        raise InvalidValue(f"invalid page cursor: {text!r:.80}") from None


def seen_by(asker: Identity, database: int, prefix: bytes) -> Callable[[bytes], bool]:
    """A function that tells whether the name of a key has a prefix, and the asker may see it."""
    return within(database, asker.within(prefix))
