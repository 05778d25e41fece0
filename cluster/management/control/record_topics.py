"""The control topics about the records of this node."""

import base64
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import attrs
import trio

from actors import Askable
from cluster.core.globs import ALL_KEYS, matcher, portable
from cluster.core.key_limits import LISTED_KEYS_MAX, LONG_PAGE_KEYS_MAX
from cluster.core.storage import record as records
from cluster.core.storage.counting import KeySelection
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.types import Stamp, partition_of, partition_shift
from cluster.errors import Forbidden, InvalidValue
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import (
    ENCODING_NAMES,
    digest_text,
    stamp_text,
    state_of,
    text_or_b64,
)
from cluster.gateway.topics import KEYS_ASKS_MAX, NUMBER_MAX, Topic
from cluster.services.asking import ask
from cluster.services.inboxes import ToReplicator
from cluster.services.messages.replicator import (
    AwaitSaved,
    CountedKeys,
    CountKeys,
    GetDigests,
    GetEvictions,
    GetRecord,
    RecordPage,
    RescueRecords,
    ScanKeys,
)
from cluster.services.node_context import NodeContext
from cluster.services.saved_listings import await_saved, partition_in, partitions_between

KEYS_LIMIT_DEFAULT: Final = 100
LONG_PAGE_BYTES_MAX: Final = 1 << 20
KEYS_AT_ONCE: Final = 20
"""Keys that are matched with a glob before other tasks run: a long glob takes some ms for a long
key."""
SLICE_KEYS: Final = 1000
"""Keys that are searched for a glob at a time."""
SEARCH_SHARE: Final = 0.25
"""The longest time that is searched for one page, as a share of that for the answer. Then the page
is sent unfinished, with its cursor."""
COUNT_ASKS_MAX: Final = 8
"""Most slices for one page of counts. In a short page, owners count at nearly the same time."""


CURSOR_SEPARATOR: Final = "/"
"""In a cursor, separates the number of the prefix from the position there."""
FIRST_CURSOR: Final = "0."
"""The cursor at the start of a scan."""


@attrs.frozen
class OwnReplica:
    """The replica of a key at this node, if readers can see it."""

    value: bytes
    encoding: int
    stamp: Stamp
    expires_at_ms: int
    """Milliseconds since the epoch; 0 for never."""


class RecordTopics:
    """Answers topics about the replicator's records and evictions."""

    def __init__(self, node: NodeContext, partitions: int) -> None:
        """Prepares the topics; `partitions` is the number of partitions in the ring."""
        self._node: Final = node
        self._partitions: Final = partitions
        self._shift: Final = partition_shift(partitions)
        self.topics: Final[Mapping[str, Topic]] = {
            "record": self._record,
            "keys": self._keys,
            "key_counts": self._key_counts,
            "evictions": self._evictions,
            "merkle": self._merkle,
        }

    async def own_replica(self, key: bytes, timeout_s: float) -> OwnReplica | None:
        """This node's own replica of a key; None if it is absent, deleted or expired."""
        held = await self._ask(GetRecord(key), timeout_s)
        if held is None or not records.is_visible(held, self._node.environment.wall_ms()):
            return None
        return OwnReplica(
            value=records.value_of(held),
            encoding=records.flags_of(held) & records.ENCODING_MASK,
            stamp=records.stamp_of(held),
            expires_at_ms=records.expiry_of(held),
        )

    async def _record(self, given: Arguments, timeout_s: float) -> Any:
        """This node's own replica of `key`; None if it has none that readers can see."""
        if given.flag("version"):
            held = await self._ask(GetRecord(given.key()), timeout_s)
            return _version_body(held, self._node.environment.wall_ms())
        replica = await self.own_replica(given.key(), timeout_s)
        if replica is None:
            return None
        return {
            "value": {"b64": base64.b64encode(replica.value).decode()},
            "encoding": ENCODING_NAMES[replica.encoding],
            "stamp": stamp_text(replica.stamp),
            "expires_at_ms": replica.expires_at_ms or None,
        }

    async def _evictions(self, given: Arguments, timeout_s: float) -> Any:
        """Recent evictions at this node, with numbers above `after`."""
        after = given.whole("after", default=0, low=0, high=NUMBER_MAX)
        page = await self._ask(GetEvictions(after), timeout_s)
        permitted_prefixes = given.asker.key_prefixes
        rows = [
            {"key": text_or_b64(each.key), "stamp": stamp_text(each.stamp), "age_s": each.age_s}
            for each in page.evictions
            if not permitted_prefixes or each.key.startswith(permitted_prefixes)
        ]
        return {"evictions": rows, "last": page.last}

    async def _keys(self, given: Arguments, timeout_s: float) -> Any:
        """A page of this node's own keys: `cursor`, `limit`, `prefix`, `match` (a glob)."""
        if given.flag("rescue"):
            return await self._rescue(given, timeout_s)
        limit = given.whole("limit", KEYS_LIMIT_DEFAULT, 1, LONG_PAGE_KEYS_MAX)
        prefix, match = given.raw("prefix"), given.pattern()
        if match and portable(match) != match:
            raise InvalidValue(
                "keys: this pattern has different meanings in different releases; use only *, ? "
                "and sets such as [a-z], or upgrade the client or node that sent it"
            )
        matches = matcher(match)
        literal = literal_of(match)
        # An identity that may see only some keys gets the keys of one permitted prefix after the
        # other. So not even a cursor reveals another key.
        prefixes = given.asker.within(prefix)
        if not prefixes and given.flag("claims"):  # an empty list would pass for a finished clear
            raise Forbidden("cannot clear the prefix: it is outside this identity's key_prefixes")
        prefix_index, cursor = parse_cursor(given, len(prefixes))
        until = given.whole("until", default=self._partitions, low=0, high=NUMBER_MAX)
        first_cursor, kinds = cursor, (given.flag("claims"), given.flag("deleted"))
        keys = list[bytes]()
        pages = list[RecordPage]()
        deadline = trio.current_time() + SEARCH_SHARE * timeout_s
        asks_max = KEYS_ASKS_MAX if prefixes else 0  # without a prefix, the asker may see no key
        for _ in range(asks_max):
            room = limit - len(keys)
            # Few keys may match a glob, so its slices are as large as possible.
            size = room if match == ALL_KEYS else SLICE_KEYS
            request = ScanKeys(cursor, size, prefixes[prefix_index], literal, *kinds)
            page = await self._ask(request, timeout_s)
            pages.append(page)
            if match == ALL_KEYS:
                found, cursor = page.keys, page.cursor
            else:
                found, cursor = await self._matching(page, matches, room, deadline)
            keys += found
            if not cursor and prefix_index + 1 < len(prefixes):
                prefix_index += 1
                cursor = FIRST_CURSOR
            is_full = not cursor or len(keys) >= limit or partition_in(cursor) > until
            if is_full or trio.current_time() >= deadline:
                break
        if len(keys) > LISTED_KEYS_MAX and sum(map(len, keys)) > LONG_PAGE_BYTES_MAX:
            raise InvalidValue(f"keys: with keys this long, limit must be 1 to {LISTED_KEYS_MAX}")
        covered = range(self._partitions)
        if len(prefixes) == 1:
            covered = partitions_between(first_cursor, cursor, self._partitions)
        await self._await_saved(pages, AwaitSaved(prefixes, covered), timeout_s)
        as_json = bytes.decode if b"".join(keys).isascii() else text_or_b64  # thrice as fast
        next_cursor = format_cursor(prefix_index, cursor)
        return {"keys": [*map(as_json, keys)], "cursor": next_cursor, **state_of(pages)}

    async def _rescue(self, given: Arguments, timeout_s: float) -> Any:
        """A page of this node's `keys` and `records` as they are in memory; see `RescuedPage`."""
        prefix = given.raw("prefix")
        given.check_keys([prefix])
        return attrs.asdict(await self._ask(RescueRecords(given.text("cursor"), prefix), timeout_s))

    async def _await_saved(
        self, pages: Sequence[RecordPage | CountedKeys], listed: AwaitSaved, timeout_s: float
    ) -> None:
        await await_saved(partial(self._ask, timeout_s=timeout_s), pages, listed, timeout_s)

    async def _key_counts(self, given: Arguments, timeout_s: float) -> Any:
        """Number and digest of this node's own keys in each of some partitions."""
        partition = first = given.whole("partition", default=0, low=0, high=self._partitions - 1)
        selection = KeySelection(given.raw("prefix"), given.flag("first_database"))
        pages = list[CountedKeys]()
        while partition < self._partitions and len(pages) < COUNT_ASKS_MAX:
            pages.append(await self._ask(CountKeys(partition, selection), timeout_s))
            partition += len(pages[-1].counts)
        counted = AwaitSaved((selection.prefix,), range(first, partition))
        await self._await_saved(pages, counted, timeout_s)
        return {"counts": [[*each] for page in pages for each in page.counts], **state_of(pages)}

    async def _matching(
        self, page: RecordPage, matches: Callable[[bytes], bool], room: int, deadline: float
    ) -> tuple[list[bytes], str]:
        """The first keys of a slice that match, at most `room`, and the cursor after them."""
        found: list[bytes] = []
        for at in range(0, len(page.keys), KEYS_AT_ONCE):
            batch = page.keys[at : at + KEYS_AT_ONCE]
            found += filter(matches, batch)
            if len(found) > room:
                return found[:room], self._cursor_after(found[room - 1])
            await trio.lowlevel.checkpoint()
            if trio.current_time() >= deadline:
                return found, self._cursor_after(batch[-1])
        return found, page.cursor

    def _cursor_after(self, key: bytes) -> str:
        return f"{partition_of(key, self._shift):x}.{key.hex()}"

    async def _merkle(self, given: Arguments, timeout_s: float) -> Any:
        """Digests of this node's replicas: of every partition, or of the leaves of `partition`."""
        if not given.has("partition"):
            roots = await self._ask(GetDigests(), timeout_s)
            return {"roots": [digest_text(each) for each in roots]}
        last = self._partitions - 1
        partition = given.whole("partition", default=0, low=0, high=last)
        leaves = await self._ask(GetDigests(partition), timeout_s)
        return {"partition": partition, "leaves": [digest_text(each) for each in leaves]}

    async def _ask[R](self, request: Askable[ToReplicator, R], timeout_s: float) -> R:
        return await ask(self._node.refs.replicator, request, timeout_s)


def _version_body(record: bytes | None, wall_ms: int) -> dict[str, Any]:
    """Describe a record without its value. The stamp is the one that clients see."""
    if record is None or is_watermark(record):
        return {"state": "absent"}
    stamp = stamp_text(records.value_stamp_of(record))
    if not records.is_visible(record, wall_ms):
        # Expiry, eviction and a delete at LINEARIZABLE may all leave the same marker.
        return {"state": "deleted" if records.is_tombstone(record) else "gone", "stamp": stamp}
    return {
        "state": "value",
        "stamp": stamp,
        "bytes": len(records.value_of(record)),
        "expires_at_ms": records.expiry_of(record) or None,
    }


def format_cursor(prefix_index: int, position: str | None) -> str | None:
    """Return the cursor for a position within a permitted prefix; None after the last page."""
    if not position:
        return None
    return f"{prefix_index}{CURSOR_SEPARATOR}{position}" if prefix_index else position


def parse_cursor(given: Arguments, prefix_count: int) -> tuple[int, str]:
    """Parse the cursor of a page: the number of the permitted prefix, and the position there."""
    index, separator, position = given.text("cursor").rpartition(CURSOR_SEPARATOR)
    if not separator:
        return 0, position
    valid_indexes = [str(each) for each in range(prefix_count)]
    if index not in valid_indexes:
        raise InvalidValue(f"{given.topic}: invalid page cursor: {given.text('cursor')!r:.80}")
    return valid_indexes.index(index), position


def literal_of(pattern: bytes) -> bytes:
    """The longest text before the first `[` of a portable glob that each matching key contains.

    The table searches its keys for it many times faster than they are matched with the glob.
    """
    return max(re.split(rb"[*?]", pattern.partition(b"[")[0]), key=len)
