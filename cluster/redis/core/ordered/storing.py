"""The register and the pages of one database, as keys of the store.

A page that is larger than a value or than `PART_BYTES_MAX` lies in several keys. Its id is its name
of 12 bytes, and the number of its parts. A key is that id and the number of the part. These numbers
have 4 bytes. Readers join parts of any size.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from math import inf
from typing import Any, Final

from cluster.core.key_limits import ROUND_KEYS_MAX
from cluster.core.messages.operations import Atomic, AtomicKind, FailureCode, Read, Refused, Write
from cluster.core.progress import transfer_time_s
from cluster.core.reserved_keys import DATABASES, PREFIX, ROOM_PREFIX
from cluster.core.storage import record as rec
from cluster.core.types import CoreError, Level, Stamp
from cluster.redis.core.commands.answers import Problem, decoded
from cluster.redis.core.commands.calls import body_of_calls
from cluster.redis.core.event_setting import EventSetting, bits_of, setting_in
from cluster.redis.core.ordered.head import Head, head_of, leader_field
from cluster.redis.core.ordered.packing import UnpackError
from cluster.redis.core.ordered.runtime.flows import Flow, ListKeys
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.tree import PageId

PART_BYTES_MAX: Final = 1 << 20
"""Parts are written one after the other, so requests, frames and journals copy only this much."""
REQUEST_BYTES_MAX: Final = 256 * 1024
REQUEST_BYTES_MIN: Final = 16 * 1024
"""A request has as many bytes as the largest value, within these bounds, to fit a frame."""
READ_KEYS_MAX: Final = 64
LISTING_S: Final = 600.0
NAME_BYTES: Final = 12
REPEAT_S: Final = 1.0
REPEAT_PAUSE_S: Final = 0.05
"""How long and how often a refused commit is repeated. A link that is dialled again, or a moment of
overload, should not cost a leader its cached pages, and its clients their watches."""

_NOT_NOW: Final = frozenset((FailureCode.UNAVAILABLE, FailureCode.OVERLOADED))
_REPLACED: Final = "another node has taken over"
_NUMBER_BYTES: Final = 4
_BYTES: Final = bytes((rec.BYTES,))
_AT_ONCE_MS: Final = 1
"""Pages are removed by an expiry: its marker is purged in minutes, a tombstone in hours."""

EVENT_SETTING_KEY: Final = PREFIX + b"events"
"""The register that holds what CONFIG SET has said about keyspace events."""


def register_key(database: int) -> bytes:
    """The key of the register that holds the head of a database."""
    return PREFIX + b"%d:head" % database


def page_prefix(database: int) -> bytes:
    """The prefix of the keys that hold the pages of a database."""
    return PREFIX + b"%d:page:" % database


def page_keys(prefix: bytes, page_id: PageId) -> list[bytes]:
    """The keys of the parts of a page, given the `page_prefix` of its database."""
    parts = range(int.from_bytes(page_id[-_NUMBER_BYTES:]))
    return [prefix + page_id + part.to_bytes(_NUMBER_BYTES) for part in parts]


class StoreFailedError(CoreError):
    """Raised if a request to the store has failed; a write may still take effect."""

    def __init__(self, text: str, code: FailureCode = FailureCode.INTERNAL) -> None:
        super().__init__(text)
        self.code: Final = code


class LostPageError(StoreFailedError):
    """Raised if a page does not exist: a later leader has removed it, or it is lost."""


class PageNames:
    """Names the pages of one leader, counting up from a random number."""

    def __init__(self, host: OrderedHost) -> None:
        self._part_bytes: Final = _part_bytes(host)
        self._first = self._last = host.rng.getrandbits(8 * NAME_BYTES - 1)

    def new_id(self, size_bytes: int) -> PageId:
        """The id of a new page."""
        self._last += 1
        parts = -(-size_bytes // self._part_bytes)
        return self._last.to_bytes(NAME_BYTES) + parts.to_bytes(_NUMBER_BYTES)

    def is_after(self, page_id: PageId, root: PageId) -> bool:
        """Whether this leader has named a page after a root, whose tree thus lacks it."""
        name = int.from_bytes(page_id[:NAME_BYTES])
        root_name = int.from_bytes(root[:NAME_BYTES])
        is_own = self._first < name <= self._last
        is_root_as_new = name <= root_name <= self._last
        return is_own and not is_root_as_new


class DatabaseStore:
    """Flows that read and write one database. All raise `StoreFailedError`."""

    def __init__(self, scheduler: FlowScheduler, host: OrderedHost, database: int) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self.database: Final = database
        self._register: Final = register_key(database)
        self._prefix: Final = page_prefix(database)
        self._value_max: Final = host.limits.value_max

    # ------------------------------------------------------------------ the register

    def read_head(self) -> Flow[Head]:
        """Read the last commit."""
        return self.head_in((yield from self._read()).records[0])

    def _read(self) -> Flow[Any]:
        request_id, deadline = self._scheduler.new_request()
        return _checked((yield Read(request_id, Level.LINEARIZABLE, deadline, [self._register])))

    def head_in(self, record: bytes | None) -> Head:
        """The commit that a record of the register holds."""
        return _head_in(self._value_in(record) or b"")

    def take_over(self) -> Flow[tuple[Stamp, Head]]:
        """Name this node as the leader, whatever the register holds; returns what it holds then.

        That it needs no condition lets it succeed beside a leader that commits all the time.
        """
        calls = [[b"setrange", b"0", leader_field(self._host.node)], [b"get"]]
        reply = yield from self._change(AtomicKind.COMMAND, body_of_calls(calls, self._value_max))
        answers: Any = decoded(rec.value_of(reply.records[0]))
        if problems := [each for each in answers if isinstance(each, Problem)]:
            raise StoreFailedError(f"its head does not fit into a value: {problems[0]}")
        return reply.stamps[0], _head_in(answers[1])

    def commit(self, stamp: Stamp, head: Head) -> Flow[Stamp]:
        """Replace the head if the register still has a stamp; returns its new one."""
        body = _BYTES + head.written()
        reply = yield from self._again(
            lambda: self._change(AtomicKind.REPLACE, body, b"\0" + stamp)
        )
        if not reply.stamps[0]:  # the register had another stamp
            raise StoreFailedError(_REPLACED)
        new: Stamp = reply.stamps[0]
        return new

    def confirm(self, stamp: Stamp) -> Flow[None]:
        """Check that the register still has a stamp, without a write."""
        (record,) = (yield from self._again(self._read)).records
        if record is None or rec.value_stamp_of(record) != stamp:
            raise StoreFailedError(_REPLACED)

    def _again(self, ask: Callable[[], Flow[Any]]) -> Flow[Any]:
        """Make a request; repeat it for `REPEAT_S` while nodes are unavailable or overloaded."""
        until = self._scheduler.now + REPEAT_S
        while True:
            try:
                return (yield from ask())
            except StoreFailedError as error:
                if error.code not in _NOT_NOW or self._scheduler.now >= until:
                    raise
            yield from self._scheduler.sleep(REPEAT_PAUSE_S)

    def _change(self, kind: AtomicKind, body: bytes, condition: bytes = b"") -> Flow[Any]:
        request_id, deadline = self._scheduler.new_request()
        level, keys = Level.LINEARIZABLE, [self._register]
        return _checked(
            (yield Atomic(request_id, level, deadline, keys, kind, [body], [condition]))
        )

    # ------------------------------------------------------------------ pages

    def keys_of(self, page_id: PageId) -> list[bytes]:
        """The keys in which a page lies."""
        return page_keys(self._prefix, page_id)

    def least_bytes(self, page_id: PageId) -> int:
        """The size of a page without its last part, as far as its id tells."""
        return (int.from_bytes(page_id[-_NUMBER_BYTES:]) - 1) * _part_bytes(self._host)

    def page_of(self, key: bytes) -> PageId:
        """The page that a key is a part of."""
        return key[len(self._prefix) : -_NUMBER_BYTES]

    def load(self, ids: Sequence[PageId], bytes_max: float = inf) -> Flow[dict[PageId, bytes]]:
        """Read the first page of `ids`, and more up to `bytes_max`; returns the pages found."""
        unread = [key for each in ids for key in self.keys_of(each)]
        values = dict[bytes, bytes]()
        while unread and (bytes_max > 0 or self.page_of(unread[0]) == ids[0]):
            keys, unread = unread[:READ_KEYS_MAX], unread[READ_KEYS_MAX:]
            reply = yield from self._read_parts(keys)
            # The failures are the keys for which the reply had no room.
            unread = [keys[each.index] for each in reply.failures] + unread
            for key, record in zip(keys, reply.records, strict=True):
                if value := self._value_in(record):
                    values[key] = value
                    bytes_max -= len(value)
        complete = [each for each in ids if all(key in values for key in self.keys_of(each))]
        self._host.counts.pages_loaded += len(complete)
        return {each: b"".join(map(values.__getitem__, self.keys_of(each))) for each in complete}

    def _read_parts(self, keys: list[bytes]) -> Flow[Any]:
        """Read parts of pages; the reply may leave out those that it has no room for.

        Any copy of a page is right, so the nearest one will do. Only a majority can tell that a
        page does not exist.
        """
        reply = yield from self._read_at(Level.ONE, keys)
        if self._has_all_values(reply):
            return reply
        self._host.counts.page_reads_repeated += 1
        return (yield from self._read_at(Level.QUORUM, keys))

    def _read_at(self, level: Level, keys: list[bytes]) -> Flow[Any]:
        request_id, deadline = self._scheduler.new_request()
        large_parts = sum(self.least_bytes(self.page_of(key)) > 0 for key in keys)
        deadline += transfer_time_s(large_parts * _part_bytes(self._host))
        return _checked_read((yield Read(request_id, level, deadline, keys)))

    def _has_all_values(self, reply: Any) -> bool:
        """Whether each key has a value, apart from those that the reply had no room for."""
        wall_ms = self._scheduler.wall_ms
        found = [each for each in reply.records if each and rec.is_visible(each, wall_ms)]
        return len(found) + len(reply.failures) == len(reply.records)

    def save(self, pages: Mapping[PageId, bytes]) -> Flow[None]:
        """Write new pages."""
        size = _part_bytes(self._host)
        values = {
            key: memoryview(data)[part * size : (part + 1) * size]
            for page_id, data in pages.items()
            for part, key in enumerate(self.keys_of(page_id))
        }
        yield from self._write(values, ttl_ms=0)
        self._host.counts.pages_written += len(pages)

    def remove(self, keys: Sequence[bytes]) -> Flow[None]:
        """Remove the keys of pages that nothing refers to."""
        yield from self._write(dict.fromkeys(keys, b""), _AT_ONCE_MS)
        self._host.counts.pages_removed += len(keys)

    def listed(self) -> Flow[Sequence[bytes]]:
        """The keys of all pages."""
        request_id, _ = self._scheduler.new_request()
        reply = yield ListKeys(request_id, self._scheduler.now + LISTING_S, self._prefix)
        if isinstance(reply, Refused):
            _checked(reply)
        keys: Sequence[bytes] = reply.keys
        return keys

    def has_room(self) -> Flow[bool]:
        """Whether the owners of a random key have room for a page.

        Pages themselves are always taken, since the tree needs new ones before it frees any.
        """
        key = ROOM_PREFIX + self._host.rng.randbytes(NAME_BYTES)
        try:
            yield from self._write({key: b""}, _AT_ONCE_MS)
        except StoreFailedError as error:
            if error.code is not FailureCode.FULL:
                raise
            return False
        return True

    def _write(self, values: Mapping[bytes, bytes | memoryview], ttl_ms: int) -> Flow[None]:
        bytes_max = min(max(self._value_max, REQUEST_BYTES_MIN), REQUEST_BYTES_MAX)
        sent_bytes = 0
        for keys in _in_requests(values, bytes_max):
            request_id, deadline = self._scheduler.new_request()
            bodies = [_BYTES + values[key] for key in keys]
            # On a link outside the quorum, all earlier parts may still be queued before this one.
            sent_bytes += sum(map(len, bodies))
            deadline += transfer_time_s(sent_bytes)
            _checked((yield Write(request_id, Level.QUORUM, deadline, keys, bodies, ttl_ms)))

    def _value_in(self, record: bytes | None) -> bytes | None:
        is_there = record is not None and rec.is_visible(record, self._scheduler.wall_ms)
        return rec.value_of(record) if record is not None and is_there else None


class EventSettingStore:
    """Flows that read and write the setting of keyspace events. Both raise `StoreFailedError`."""

    def __init__(self, scheduler: FlowScheduler, host: OrderedHost) -> None:
        self._scheduler: Final = scheduler
        self._value_max: Final = host.limits.value_max

    def read(self) -> Flow[EventSetting | None]:
        """Read the setting; None if it was never written."""
        request_id, deadline = self._scheduler.new_request()
        reply = _checked(
            (yield Read(request_id, Level.LINEARIZABLE, deadline, [EVENT_SETTING_KEY]))
        )
        (record,) = reply.records
        if record is None or not rec.is_visible(record, self._scheduler.wall_ms):
            return None
        return setting_in(int(rec.value_of(record)))

    def write(self, setting: EventSetting) -> Flow[None]:
        """Replace the setting."""
        body = body_of_calls([[b"set", b"%d" % bits_of(setting)]], self._value_max)
        request_id, deadline = self._scheduler.new_request()
        level, keys = Level.LINEARIZABLE, [EVENT_SETTING_KEY]
        _checked(
            (yield Atomic(request_id, level, deadline, keys, AtomicKind.COMMAND, [body], [b""]))
        )


def _part_bytes(host: OrderedHost) -> int:
    return min(host.limits.value_max, PART_BYTES_MAX)


def used_databases(scheduler: FlowScheduler) -> Flow[list[int]]:
    """The databases that have a register; raises `StoreFailedError`."""
    return [*(yield from _registers(scheduler))]


def recent_heads(scheduler: FlowScheduler, host: OrderedHost) -> Flow[dict[int, Head]]:
    """A recent head of each used database, as a rule by one read that disturbs no leader."""
    heads = dict[int, Head]()
    for database, record in (yield from _registers(scheduler)).items():
        store = DatabaseStore(scheduler, host, database)
        heads[database] = store.head_in(record) if record else (yield from store.read_head())
    return heads


def _registers(scheduler: FlowScheduler) -> Flow[dict[int, bytes | None]]:
    """The record of each register; None if the reply had no room for it."""
    request_id, deadline = scheduler.new_request()
    keys = [*map(register_key, DATABASES)]
    reply = _checked_read((yield Read(request_id, Level.QUORUM, deadline, keys)))
    left_out = [each.index for each in reply.failures]
    return {DATABASES[at]: each for at, each in enumerate(reply.records) if each or at in left_out}


def _in_requests(
    values: Mapping[bytes, bytes | memoryview], bytes_max: int
) -> Iterator[list[bytes]]:
    """Divide the keys of these values into requests of limited size."""
    keys = list[bytes]()
    size_bytes = 0
    for key, value in values.items():
        size_bytes += len(key) + len(value)
        if keys and (size_bytes > bytes_max or len(keys) == ROUND_KEYS_MAX):
            yield keys
            keys = []
            size_bytes = len(key) + len(value)
        keys.append(key)
    if keys:
        yield keys


def _checked_read(reply: Any) -> Any:
    """As `_checked`, but a reply may leave out the records that it has no room for."""
    if isinstance(reply, Refused) or not all(map(_is_left_out, reply.failures)):
        _checked(reply)
    return reply


def _is_left_out(failure: Any) -> bool:
    """Whether a key has failed for lack of room in the reply, which the first one never does."""
    return failure.code is FailureCode.OVERLOADED and failure.index > 0


def _checked(reply: Any) -> Any:
    """Return a reply of the store, or raise its first failure as `StoreFailedError`."""
    failure = reply if isinstance(reply, Refused) else next(iter(reply.failures), None)
    if failure is not None:
        raise StoreFailedError(failure.message, failure.code)
    return reply


def _head_in(value: bytes) -> Head:
    try:
        return head_of(value)
    except UnpackError as error:
        raise StoreFailedError(str(error)) from None
