"""Reads and stores loaded values. Cluster errors are counted, and raised to `strict` callers."""

from typing import TYPE_CHECKING, Any, AnyStr, Final

import attrs

from cluster.client.drivers.time_check import check_time
from cluster.client.machine.statistics import LoadStatistics
from cluster.client.methods.calls import cluster_time_s
from cluster.client.methods.error_log import kind_of, warn
from cluster.client.methods.loading.load_codec import CopyDiffers, LoadCodec, UnexpectedType
from cluster.client.methods.loading.load_request import Loading
from cluster.client.methods.loading.misses import Miss
from cluster.client.methods.retry_pauses import PASSING
from cluster.client.near.outcomes import ABSENT, KEPT_DECODED, MISSED
from cluster.client.values import expires_at
from cluster.core.storage.record import has_value, stamp_of, value_of
from cluster.core.types import KEY_BYTES_MAX, VALUE_BYTES_MAX
from cluster.core.values import Consistency
from cluster.errors import ClusterError, InvalidValue, Timeout, ValueTooLarge

if TYPE_CHECKING:
    from cluster.client.methods.data import DataCache

MUTE_READ_S: Final = 0.1
"""The read timeout while the cluster is known to be unresponsive."""

PROBE_PAUSE_S: Final = 5.0
"""While reads time out, one caller per interval waits its full timeout: nodes may just be slow."""

REMEMBERED_MAX: Final = 1_000
"""The maximum size of each set of loader names or keys that `remember` maintains."""

_PLAIN: Final = LoadCodec()
_TYPE_NOTE_SUFFIX: Final = b":cached-type"


@attrs.frozen
class StoredValue:
    """A stored value, and whether it is still fresh."""

    value: Any
    is_fresh: bool


class StoredValues:
    """Reads and stores loaded values for one client."""

    def __init__(self, calls: "DataCache", statistics: LoadStatistics) -> None:
        self._calls: Final = calls
        self._driver: Final = calls._driver
        self._statistics: Final = statistics
        self._probe_at: float | None = None
        """When the next caller waits its full timeout, or None while the cluster is responsive."""
        self._warned: Final = set[str]()
        self._refused: Final = set[bytes]()

    async def read_nearby(self, wanted: Loading, joined_at: bytes = b"") -> Any:
        """Return the near-cached value if fresh and no older than `joined_at`, or else `MISSED`."""
        calls = self._calls
        near = calls._near
        if near is None:
            return MISSED
        codec = wanted.codec or _PLAIN

        def decode(record: bytes) -> Any:
            if stamp_of(record) < joined_at:
                raise InvalidValue("the value is older than its invalidation group")
            return codec.decode(calls._values, record)

        key = calls._prefix + wanted.encoded
        if near.is_upkeep_due(key):
            await near.upkeep(min(calls._timeout_s, wanted.wait_s))
        held = near.get(key, wanted.stale_s, decode)
        if type(held) in KEPT_DECODED and not codec.accepts(held):  # `get` may have decoded it
            return MISSED
        return MISSED if held is ABSENT else held

    async def read(self, wanted: Loading) -> StoredValue | ClusterError | None:
        """Return the stored value, None if there is none, or the error if the read failed."""
        if wanted.group_fault is not None:
            return wanted.group_fault
        try:
            (found,) = await self.read_together(wanted)
        except PASSING as error:
            self.bear(wanted, error)
            return error
        return found

    async def read_together(self, *requests: Loading) -> list[StoredValue | None]:
        """Read values in one round trip, with the first request's timeout, or raise `ClusterError`.

        During an outage, only one caller every few seconds waits for its full timeout.
        """
        wanted = requests[0]
        now = self._driver.now()
        probe_at = self._probe_at
        timeout_s = min(self._calls._timeout_s, wanted.wait_s)
        waits_briefly = probe_at is not None and now < probe_at and not wanted.strict
        if waits_briefly:
            timeout_s = min(timeout_s, MUTE_READ_S)
        elif probe_at is not None:
            self._probe_at = now + timeout_s + PROBE_PAUSE_S
        try:
            records = await self._calls._read_values([each.encoded for each in requests], timeout_s)
        except PASSING as error:
            self.bear(wanted, error)
            if not isinstance(error, Timeout):
                self._probe_at = None
            elif not waits_briefly:
                self._probe_at = self._driver.now() + PROBE_PAUSE_S
            raise
        self._probe_at = None
        if any(records):
            await check_time(self._driver, now + timeout_s)
        return [await self.hit_in(*each) for each in zip(requests, records, strict=True)]

    async def hit_in(self, wanted: Loading, record: bytes | None) -> StoredValue | None:
        """Decode a record, or return None if it has no value that this program can use."""
        if not has_value(record):
            return None
        if wanted.group is not None and stamp_of(record) < wanted.joined_at:
            # After clocks were set back, new values look old, too, until the group is reset.
            await self._calls.delete(wanted.group, consistency=Consistency.QUORUM)
            return None
        try:
            value = await self._decode(wanted, record)
        except InvalidValue as error:  # perhaps stored by another release of the program
            self.bear(wanted, error)
            self._statistics.unreadable += 1
            return None
        return StoredValue(value, wanted.is_fresh(expires_at(record), cluster_time_s(self._driver)))

    async def _decode(self, wanted: Loading, record: bytes) -> Any:
        codec = wanted.codec or _PLAIN
        try:
            return codec.decode(self._calls._values, record)
        except UnexpectedType as unexpected:
            try:
                note = await self._calls._read_value(self._type_note_key(wanted), None)
            except ClusterError as error:
                raise unexpected from error
            if note is None or not codec.accepts_note(value_of(note), record):
                raise
        return codec.decode(self._calls._values, record)

    def _type_note_key(self, wanted: Loading) -> bytes:
        room = KEY_BYTES_MAX - len(self._calls._prefix) - len(_TYPE_NOTE_SUFFIX)
        return wanted.encoded[:room] + _TYPE_NOTE_SUFFIX

    async def is_unreadable(self, wanted: Loading) -> bool:
        """Return whether the key's value exists but is unusable. May raise `ClusterError`."""
        record = await self._calls._read_value(wanted.encoded, None)
        return record is not None and await self.hit_in(wanted, record) is None

    def body_of(self, wanted: Loading, value: Any, is_skipped: bool) -> bytes | None:
        """Encode a loaded value, or return None if it would not be read back unchanged."""
        bytes_max = min(self._driver.core.value_bytes_max, VALUE_BYTES_MAX)
        try:
            return (wanted.codec or _PLAIN).encode(self._calls._values, value, bytes_max)
        except CopyDiffers as error:
            why = str(error)
        except InvalidValue as error:
            self.bear(wanted, error)
            why = str(error)
        if not is_skipped:
            self._statistics.last_fault = why
            self._statistics.not_stored += 1
            self._note_refusal(wanted, why)
        return None

    async def store(self, wanted: Loading, miss: Miss, body: bytes) -> bool:
        """Store a loaded value unless its key has changed, and return whether it was stored."""
        try:
            if note := (wanted.codec or _PLAIN).type_note(body):
                key = self._type_note_key(wanted)
                await self._calls.set(key, note, wanted.stored_s, consistency=Consistency.QUORUM)
            is_stored = await miss.store(
                self._calls._within_limit(body), wanted.stored_s, purpose=wanted.purpose
            )
        except ClusterError as error:
            self.bear(wanted, error)
            self._statistics.not_stored += 1
            if not isinstance(error, PASSING):
                why = str(error) if isinstance(error, ValueTooLarge) else kind_of(error)
                self._note_refusal(wanted, why)
                await miss.abandon()
            return False
        self._refused.discard(wanted.encoded)
        if not is_stored:
            self._statistics.superseded += 1
        return is_stored

    def bear(self, wanted: Loading, fault: ClusterError) -> None:
        """Record a cluster error, or raise it if the caller is `strict` or the client is closed."""
        if wanted.strict or self._driver.is_closed:
            raise fault
        self._statistics.last_fault = str(fault)

    def was_refused(self, wanted: Loading) -> bool:
        """Return whether the key's last result was uncacheable, so that waiting is pointless."""
        return wanted.encoded in self._refused

    def _note_refusal(self, wanted: Loading, why: str) -> None:
        """Remember that a key's result was uncacheable, and warn once per loader."""
        remember(self._refused, wanted.encoded)
        if wanted.name not in self._warned:
            remember(self._warned, wanted.name)
            warn(f"{wanted.name} is called each time: its result is not cached: {why}")


def remember[AnyStr: (bytes, str)](known: set[AnyStr], item: AnyStr) -> None:
    """Add an item to a bounded set, clearing the set first if it is full."""
    if len(known) >= REMEMBERED_MAX:
        known.clear()
    known.add(item)
