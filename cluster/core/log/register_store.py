"""The registers of the ordered databases, as keys of the store."""

from collections.abc import Callable
from typing import Any, Final

from cluster.core.log.flows import Flow
from cluster.core.log.host import LogHost
from cluster.core.log.packing import UnpackError
from cluster.core.log.register import Registration, registration_of
from cluster.core.log.scheduler import FlowScheduler
from cluster.core.messages.operations import Atomic, AtomicKind, FailureCode, Read, Refused
from cluster.core.reserved_keys import DATABASES, register_key
from cluster.core.storage import record as rec
from cluster.core.types import CoreError, Level, Stamp

REPEAT_S: Final = 1.0
REPEAT_PAUSE_S: Final = 0.05
"""How long and how often a refused write is repeated. A link that is dialled again, or a moment of
overload, should not cost a leader its term, and its clients their watches."""
SLOW_DISKS_S: Final = 8.0
"""The most further time for a request, which needs two syncs in a row on a majority of disks."""
REPLACED: Final = "another node has taken over"

_NOT_NOW: Final = frozenset((FailureCode.UNAVAILABLE, FailureCode.OVERLOADED))
_BYTES: Final = bytes((rec.BYTES,))


class StoreFailedError(CoreError):
    """Raised if a request to the store has failed; a write may still take effect."""

    def __init__(self, text: str, code: FailureCode = FailureCode.INTERNAL) -> None:
        super().__init__(text)
        self.code: Final = code


class DatabaseStore:
    """Flows that read and write the register of one database. All raise `StoreFailedError`.

    Attributes:
        more_s: the time that its requests get beyond the usual timeout.
    """

    def __init__(self, scheduler: FlowScheduler, host: LogHost, database: int) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self.database: Final = database
        self._key: Final = register_key(database)
        self.more_s = 0.0

    def read(self) -> Flow[tuple[Stamp, Registration]]:
        """Read the register and its stamp, which is empty if it does not exist."""
        request_id, deadline = self._scheduler.new_request(self.more_s)
        reply = checked((yield Read(request_id, Level.LINEARIZABLE, deadline, [self._key])))
        (record,) = reply.records
        if record is None or not rec.is_visible(record, self._scheduler.wall_ms):
            return b"", Registration()
        return rec.value_stamp_of(record), _registration_in(record)

    def replace(self, stamp: Stamp, registration: Registration) -> Flow[Stamp]:
        """Write the register if it still has a stamp; returns its new one."""
        body = _BYTES + registration.written()
        if stamp:
            kind, condition = AtomicKind.REPLACE, b"\0" + stamp
        else:
            kind, condition = AtomicKind.ADD, b""
        reply = yield from self._again(lambda: self._change(kind, body, condition))
        new: Stamp = reply.stamps[0]
        if not new:  # the register had another stamp
            raise StoreFailedError(REPLACED)
        return new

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

    def _change(self, kind: AtomicKind, body: bytes, condition: bytes) -> Flow[Any]:
        request_id, deadline = self._scheduler.new_request(self.more_s)
        request = Atomic(
            request_id, Level.LINEARIZABLE, deadline, [self._key], kind, [body], [condition]
        )
        return checked((yield request))


type Registrations = dict[int, Registration | StoreFailedError]
"""By database: its register, or why that cannot be read. Those known to be unused are left out."""


def recent_registrations(scheduler: FlowScheduler, host: LogHost) -> Flow[Registrations]:
    """Read all registers, as a rule with one request; raises `StoreFailedError` if all fail."""
    request_id, deadline = scheduler.new_request()
    keys = [*map(register_key, DATABASES)]
    reply = yield Read(request_id, Level.QUORUM, deadline, keys)
    if isinstance(reply, Refused) or len(reply.failures) == len(keys):
        checked(reply)
    failures = {DATABASES[each.index]: each for each in reply.failures}
    found: Registrations = {}
    for database, record in zip(DATABASES, reply.records, strict=True):
        failure = failures.get(database)
        if failure and _is_left_out(failure):
            _, found[database] = yield from DatabaseStore(scheduler, host, database).read()
        elif failure:
            found[database] = StoreFailedError(failure.message, failure.code)
        elif record:
            found[database] = _registration_in(record)
    return found


def checked_read(reply: Any) -> Any:
    """As `checked`, but a reply may leave out the records that it has no room for."""
    if isinstance(reply, Refused) or not all(map(_is_left_out, reply.failures)):
        checked(reply)
    return reply


def _is_left_out(failure: Any) -> bool:
    """Whether a key has failed for lack of room in the reply, which the first one never does."""
    return failure.code is FailureCode.OVERLOADED and failure.index > 0


def checked(reply: Any) -> Any:
    """Return a reply of the store, or raise its first failure as `StoreFailedError`."""
    failure = reply if isinstance(reply, Refused) else next(iter(reply.failures), None)
    if failure is not None:
        raise StoreFailedError(failure.message, failure.code)
    return reply


def _registration_in(record: bytes) -> Registration:
    try:
        return registration_of(rec.value_of(record))
    except UnpackError as error:
        raise StoreFailedError(str(error)) from None
