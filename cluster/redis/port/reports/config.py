"""CONFIG with the one setting that clients can change: `notify-keyspace-events`."""

import re
from collections.abc import Sequence
from typing import Final

import attrs

from cluster.config.redis_ports import PortKind
from cluster.core.identity.identity import Scope
from cluster.core.reserved_keys import DATABASES
from cluster.errors import ClusterError
from cluster.redis.core.commands.answers import OK, Answer, ErrorCause, Problem
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.table import NEEDS_ORDER
from cluster.redis.core.event_setting import NAME, is_on, setting_of, text_of
from cluster.redis.port.client import RespClient
from cluster.redis.port.publisher import Publisher
from cluster.redis.port.reports.refusals import RefusalLog
from cluster.redis.port.reports.server import Reports

NO_EVENTS: Final = Problem(NEEDS_ORDER.format(NAME.decode()), cause=ErrorCause.NEEDS_ORDER)

_NEWER_LETTERS: Final = "abocrSTIV"
_FORBIDDEN: Final = "NOPERM only an identity that may write all keys may set notify-keyspace-events"
_OF_ORDINARY_DATABASE: Final = re.compile(rb"__key(space|event|\*)@(1[0-5]|[0-9])__:")


@attrs.frozen
class ConfigCommand:
    """The CONFIG of one client. `reports` answers all that does not concern keyspace events."""

    reports: Reports
    publisher: Publisher
    client: RespClient

    async def answer(self, arguments: Sequence[bytes]) -> Answer:
        """Execute the command; raises `CommandError` or `ClusterError`."""
        if [*map(bytes.lower, arguments[:-1])] == [b"set", NAME]:
            return await self._set(arguments[-1])
        answer = self.reports.config(arguments, self.client)
        if isinstance(answer, dict) and NAME in answer and self.client.database in DATABASES:
            await self._fill_in(answer)
        return answer

    async def _fill_in(self, settings: dict[bytes, Answer]) -> None:
        """Add the setting of the ordered databases. An outage does not hide other settings."""
        try:
            settings[NAME] = text_of(await self.publisher.events.setting()).encode()
        except ClusterError:
            del settings[NAME]
            if not settings:
                raise

    async def _set(self, letters: bytes) -> Answer:
        if newer := [x for x in _NEWER_LETTERS if x.encode() in letters]:
            raise CommandError(f"ERR the event flag '{newer[0]}' of Redis 8 is not supported")
        try:
            setting = setting_of(letters.decode("latin-1"))
        except ValueError as error:
            failed = f"CONFIG SET failed (possibly related to argument '{NAME.decode()}')"
            raise CommandError(f"ERR {failed} - {error}") from None
        if self.client.database not in DATABASES:
            return NO_EVENTS if is_on(setting) else OK
        principal = self.client.principal
        if principal is None or not principal.may((Scope.WRITE,), (b"",)):
            raise CommandError(_FORBIDDEN)
        await self.publisher.events.change_setting(setting)
        return OK


def note_subscription(refusals: RefusalLog, client: RespClient, words: Sequence[bytes]) -> None:
    """Count a subscription to the events of a database that has none as a refusal."""
    is_subscribing = words[0].lower() in (b"subscribe", b"psubscribe")
    is_in_vain = client.port is PortKind.ALL and any(map(_OF_ORDINARY_DATABASE.match, words[1:]))
    if is_subscribing and is_in_vain:
        refusals.note(client, words, NO_EVENTS)
