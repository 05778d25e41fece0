"""The Redis that the fixtures of a test with `redis=True` use instead of the real one.

Fixtures run before the simulation exists. So simple commands are executed in memory, and repeated
on the simulated Redis when the run starts. Any other command fails the test.
"""

import time
from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

import pytest

from chaos.errors import NotPossible
from chaos.search.fixture_cache import IS_REQUESTED, USE_A_WORKER
from chaos.simulated.workers.descriptions import key_text
from chaos.simulated.workers.points import point_here
from chaos.simulated.workers.redis.addresses import Addresses, server_of
from chaos.simulated.workers.redis.commands import SentCommand
from chaos.simulated.workers.redis.memory_state import VALUE_MAX
from chaos.simulated.workers.redis.sockets import RedisEndpoint
from chaos.simulated.world import SimulatedWorld
from cluster.core.globs import matcher
from cluster.core.types import MS_PER_S
from cluster.redis.core.commands.answers import OK, RESP3, Answer, encoded
from cluster.redis.core.commands.calls import execute
from cluster.redis.core.commands.cell import KeyCell
from cluster.redis.core.commands.table import COMMANDS, Join
from cluster.redis.core.versions import RedisVersion

SHARED: Final = (
    "a fixture with a wider scope than the function cannot use Redis in a test with redis=True, "
    "because each seed starts with an empty Redis: make it function-scoped"
)


class FixtureRedis:
    """Serves Redis clients outside the simulation.

    Attributes:
        is_wide: whether a fixture that outlives the test is being set up.
        has_run: whether the run has started, after which this server has no data.
        commands: the number of commands so far.
    """

    def __init__(self, addresses: Addresses) -> None:
        self.is_wide = self.has_run = False
        self.commands = 0
        self._addresses: Final = addresses
        self._cells: Final = dict[tuple[int, bytes, bytes], KeyCell]()
        """By server, database and key."""
        self._writes: Final = list[tuple[str, bytes, Sequence[bytes]]]()
        """Each with its address and database."""
        self._requested: Final = set[bytes]()

    def connect(self) -> RedisEndpoint:
        """Return a new connection."""
        return _Connection(self)

    async def copy_to(self, world: SimulatedWorld) -> None:
        """Repeat the writes on the simulated Redis."""
        self.has_run = True
        keys = (key for (_, _, key), cell in self._cells.items() if cell.body)
        world.supervisor.simulation.fixture_keys |= {
            key_text(e): e in self._requested for e in keys
        }
        self._cells.clear()
        for address, writes in groupby(self._writes, key=lambda each: each[0]):
            assert world.supervisor.redis is not None, "the test has redis=True"
            commands = [each for _, db, words in writes for each in ([b"SELECT", db], words)]
            await world.supervisor.redis.load(commands, address)

    def execute(self, address: str, database: bytes, command: SentCommand) -> Answer:
        """Return the reply to a command."""
        __tracebackhide__ = True
        self.commands += 1
        row = COMMANDS.get(command.name)
        try:
            server = server_of(self._addresses, address)
        except NotPossible as error:
            pytest.fail(str(error))
        if command.name == "ping":
            return "PONG"
        if command.name in ("flushdb", "flushall"):
            for each in [*self._cells]:
                if each[0] == server and (command.name == "flushall" or each[1] == database):
                    del self._cells[each]
            self._writes.extend([(address, database, command.words)] if self._writes else [])
            return OK
        if self.is_wide:
            pytest.fail(SHARED)
        if command.name in ("keys", "scan"):  # for fixtures that delete keys by pattern
            return self._list_keys((server, database), command)
        is_simple = row and row.function and row.join in (Join.ONE, Join.SUM, Join.LIST, Join.OK)
        if not (row and is_simple and row.takes(len(command.words))):
            name = command.name.upper()
            pytest.fail(f"a fixture of a simulated test cannot send Redis {name}. {USE_A_WORKER}")
        if self.has_run and not command.is_write and not point_here("").library:
            pytest.fail(f"the simulated Redis cannot be read after the run. {USE_A_WORKER}")
        if command.is_write:
            self._writes.append((address, database, command.words))
        answers: list[Any] = []
        for key, call in row.calls_of(command.words):
            empty = KeyCell(None, 0, int(time.time() * MS_PER_S), VALUE_MAX)  # noqa: TID251 - simulated
            cell = self._cells.setdefault((server, database, key), empty)
            if command.is_write and IS_REQUESTED.get():
                self._requested.add(key)
            answers += execute([call], cell).answers
        if row.join is Join.SUM:
            return sum(answers)
        return answers if row.join is Join.LIST else answers[0]

    def _list_keys(self, database: tuple[int, bytes], command: SentCommand) -> Answer:
        arguments = command.words[1:]
        options = dict(zip(arguments[1::2], arguments[2::2], strict=False))
        pattern = arguments[0] if command.name == "keys" else options.get(b"MATCH", b"*")
        matches = matcher(pattern)
        stored = (each for each, cell in self._cells.items() if cell.body is not None)
        keys = [each[2] for each in stored if each[:2] == database and matches(each[2])]
        return keys if command.name == "keys" else [b"0", keys]


class _Connection(RedisEndpoint):
    """Answers each command as soon as it is sent."""

    def __init__(self, server: FixtureRedis) -> None:
        super().__init__()
        self._server: Final = server
        self._database, self._protocol = b"0", 2
        self._transaction: list[Answer] | None = None

    def send(self, commands: Sequence[Any]) -> None:
        __tracebackhide__ = True
        for command in commands:
            answer: Answer = OK
            if command.name == "hello":
                self._protocol = RESP3
                version = RedisVersion.ORDERED.value
                answer = {b"server": b"redis", b"version": version, b"proto": RESP3}
            elif command.name == "select":
                self._database = command.words[1]
            elif command.name == "multi":
                self._transaction = []
            elif command.name == "exec":
                answer, self._transaction = self._transaction, None
            elif not command.is_handshake:
                answer = self._server.execute(self.address, self._database, command)
                if self._transaction is not None:
                    self._transaction.append(answer)
                    answer = "QUEUED"
            self.inbox.extend(encoded(answer, self._protocol))
