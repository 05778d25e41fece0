"""The control topics that read ordered databases, each answer as of one commit.

They read the register and the pages, and so leave the leader alone. An export takes many answers.
This node remembers its commit meanwhile, and has the leader keep the pages of that commit.
"""

import base64
from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs
import trio

from cluster.core.identity.identity import Identity, Scope
from cluster.core.messages.operations import FailureDetail
from cluster.core.reserved_keys import DATABASES
from cluster.errors import ClusterError, InternalError, InvalidValue, Unavailable
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import Topic
from cluster.redis.core.ordered.pieces import name_of, weight_max
from cluster.redis.core.ordered.snapshots import Loading, Snapshot
from cluster.redis.core.ordered.tree import PageCache
from cluster.redis.messages import ListDatabases, ReadHead, ReadPages, ordered_ref
from cluster.services.asking import ask
from cluster.services.node_context import NodeContext

KEEP_S: Final = 20.0
KEEP_AGAIN_S: Final = 5.0
"""How long the pages of an export stay after a request, and how often that is prolonged. This is
short, since those of an export that is given up take memory meanwhile."""
EXPORTS_MAX: Final = 16
"""Commits that are remembered; beyond that, the export that has asked longest ago fails."""
CACHE_BYTES: Final = 32 << 20
"""Memory for the loaded pages of all exports."""
CHECKED_MAX: Final = 64
"""Pages of a database that `check` looks for."""
ATTEMPTS_MAX: Final = 5
"""Commits that one read tries."""

LOST: Final = "has lost pages"
_ID_BYTES: Final = 8


class _PageGoneError(Exception):
    """Raised with the id of a page that does not exist."""


@attrs.define
class _Export:
    database: int
    snapshot: Snapshot
    kept_at: float
    last: tuple[Any, Any] = None, None
    """Its last request and answer, for a repeat after its pages are gone."""


def database_in(given: Arguments) -> int:
    """The argument `database`."""
    given.need("database")
    return given.whole("database", 0, DATABASES[0], DATABASES[-1])


class OrderedTopics:
    """See the module.

    Args:
        node: this node.
        value_max: its `--value-max`.
    """

    def __init__(self, node: NodeContext, value_max: int) -> None:
        self._node: Final = node
        self._weight_max: Final = weight_max(value_max)
        self._exports: Final[dict[str, _Export]] = {}
        """By their names; the one that has asked longest ago is first."""
        self._cache: Final = PageCache()
        self.topics: Final[Mapping[str, Topic]] = {
            "databases": self._databases,
            "ordered_export": self._export,
        }

    async def used(self, timeout_s: float) -> list[int]:
        """The ordered databases that have ever been used."""
        return await ask(ordered_ref(self._node), ListDatabases(), timeout_s)

    async def _databases(self, given: Arguments, timeout_s: float) -> Any:
        """The ordered databases that were used, each with its leader and its number of `keys`.

        `expires` counts those that expire, and `avg_ttl_ms` is an estimate. One that cannot be read
        has only an `error`, and `is_damaged` if it has lost pages. With `check`, some pages are
        looked for. With `find`, `found` is the index of the first of those keys that it has.
        """
        checks, used = given.flag("check"), await self.used(timeout_s)
        keys = _keys_to_find(given)
        rows: dict[int, dict[str, Any]] = {}

        async def read(database: int) -> None:
            is_seen = seen_by(given.asker, database, b"")
            seen = {index: key for index, key in enumerate(keys) if is_seen(key)}
            rows[database] = await self._database(database, seen, timeout_s, checks=checks)

        async with trio.open_nursery() as nursery:
            for database in used:
                nursery.start_soon(read, database)
        return {"node": self._node.node_id, "databases": [rows[each] for each in used]}

    async def _database(
        self, database: int, wanted: Mapping[int, bytes], timeout_s: float, *, checks: bool
    ) -> dict[str, Any]:
        def read(snapshot: Snapshot) -> Loading[dict[str, Any]]:
            if checks:
                yield from snapshot.verify(CHECKED_MAX)
            keys = yield from snapshot.count()
            expires, mean_ms = yield from snapshot.expiries()
            leader = snapshot.head.leader
            row = {"leader": leader, "keys": keys, "expires": expires, "avg_ttl_ms": mean_ms}
            for index, key in wanted.items():
                if (yield from snapshot.first_piece(key, 0)):
                    return row | {"found": index}
            return row

        try:
            return {"database": database, **await self.at_last_commit(database, read, timeout_s)}
        except ClusterError as error:
            is_damaged = error.detail == FailureDetail.LASTING
            return {"database": database, "error": str(error), "is_damaged": is_damaged}

    async def _export(self, given: Arguments, timeout_s: float) -> Any:
        """The next `pieces` of a `database`, of the keys whose names have a `prefix`.

        The first request has no `export` and no `cursor`. Further ones go to the same node, with
        those of the answer before. The last answer has no `cursor`.
        """
        database = database_in(given)
        cursor = cursor_in(given.text("cursor"))
        now = self._node.environment.now()
        name = given.text("export") or await self._begin_export(database, timeout_s)
        export = self._exports.pop(name, None)
        if export is None or export.database != database:
            raise InvalidValue(f"{self._node.node_id} no longer has this export: start it again")
        self._exports[name] = export
        request = (cursor, given.asker.within(given.raw("prefix")))
        root = export.snapshot.head.root
        last_request, last_answer = export.last
        if request == last_request:
            return last_answer
        if now >= export.kept_at + KEEP_AGAIN_S:
            await ask(ordered_ref(self._node), ReadHead(database, KEEP_S, name, root), timeout_s)
            export.kept_at = now
        is_seen = seen_by(given.asker, database, given.raw("prefix"))
        loading = export.snapshot.pieces(cursor, is_seen, self._weight_max)
        try:
            page = await self._loaded(database, self._cache, loading, timeout_s)
        except _PageGoneError:
            raise InternalError(
                f"ordered database {database} {LOST} (see hypercache doctor), or has freed them "
                f"since the export has paused for {KEEP_S - KEEP_AGAIN_S:g} s"
            ) from None
        self._cache.trim(0 if page.cursor is None else CACHE_BYTES)
        pieces = [each.written() for each in page.pieces]
        answer = {"export": name, "pieces": pieces, "cursor": page.cursor and page.cursor.hex()}
        if page.cursor is None:
            export.last = request, answer
            await ask(ordered_ref(self._node), ReadHead(database, 0.0, name, root), timeout_s)
        return answer

    async def _begin_export(self, database: int, timeout_s: float) -> str:
        """Have the pages of the last commit kept; returns the random name of the new export."""
        environment = self._node.environment
        name, now = environment.entropy(_ID_BYTES).hex(), environment.now()
        head = await ask(ordered_ref(self._node), ReadHead(database, KEEP_S, name), timeout_s)
        snapshot = Snapshot(self._cache, head, environment.wall_ms())
        self._exports[name] = _Export(database, snapshot, now)
        if len(self._exports) > EXPORTS_MAX:
            del self._exports[next(iter(self._exports))]
        return name

    async def at_last_commit[T](
        self, database: int, read: Callable[[Snapshot], Loading[T]], timeout_s: float
    ) -> T:
        """Read a database. A page that is gone was freed, unless the next commit needs it, too."""
        gone = set[bytes]()
        cache = PageCache()
        for _ in range(ATTEMPTS_MAX):
            head = await ask(ordered_ref(self._node), ReadHead(database), timeout_s)
            snapshot = Snapshot(cache, head, self._node.environment.wall_ms())
            try:
                return await self._loaded(database, cache, read(snapshot), timeout_s)
            except _PageGoneError as error:
                page_id = error.args[0]
                if page_id in gone:
                    text = f"ordered database {database} {LOST}"
                    raise Unavailable(text).with_detail(FailureDetail.LASTING) from None
                gone.add(page_id)
        raise Unavailable(f"ordered database {database} changes faster than this node reads it")

    async def _loaded[T](
        self, database: int, cache: PageCache, loading: Loading[T], timeout_s: float
    ) -> T:
        """Load the pages that a read asks for, and return its result."""
        while True:
            try:
                ids = next(loading)
            except StopIteration as stop:
                result: T = stop.value
                return result
            pages = await ask(ordered_ref(self._node), ReadPages(database, ids), timeout_s)
            if ids[0] not in pages:
                raise _PageGoneError(ids[0])
            for page_id, data in pages.items():
                cache.load(page_id, data)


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
    prefixes = asker.within(prefix)
    return lambda key: name_of(database, key).startswith(prefixes)
