"""The register that holds the setting of keyspace events."""

from typing import Final

from cluster.core.log.flows import Flow
from cluster.core.log.register_store import checked
from cluster.core.log.scheduler import FlowScheduler
from cluster.core.messages.operations import Atomic, AtomicKind, Read
from cluster.core.reserved_keys import EVENT_SETTING_KEY
from cluster.core.storage import record as rec
from cluster.core.types import Level
from cluster.redis.core.commands.calls import body_of_calls
from cluster.redis.core.event_setting import EventSetting, bits_of, setting_in
from cluster.redis.core.ordered.runtime.host import OrderedHost


class EventSettingStore:
    """Flows that read and write the setting of keyspace events. Both raise `StoreFailedError`."""

    def __init__(self, scheduler: FlowScheduler, host: OrderedHost) -> None:
        self._scheduler: Final = scheduler
        self._value_max: Final = host.limits.value_max

    def read(self) -> Flow[EventSetting | None]:
        """Read the setting; None if it was never written."""
        request_id, deadline = self._scheduler.new_request()
        reply = checked((yield Read(request_id, Level.LINEARIZABLE, deadline, [EVENT_SETTING_KEY])))
        (record,) = reply.records
        if record is None or not rec.is_visible(record, self._scheduler.wall_ms):
            return None
        return setting_in(int(rec.value_of(record)))

    def write(self, setting: EventSetting) -> Flow[None]:
        """Replace the setting."""
        body = body_of_calls([[b"set", b"%d" % bits_of(setting)]], self._value_max)
        request_id, deadline = self._scheduler.new_request()
        level, keys = Level.LINEARIZABLE, [EVENT_SETTING_KEY]
        checked(
            (yield Atomic(request_id, level, deadline, keys, AtomicKind.COMMAND, [body], [b""]))
        )
