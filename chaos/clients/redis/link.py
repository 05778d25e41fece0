"""The connection of a Redis client to one node after the other, in version 2 of the protocol.

It never sends a command again, so each one is executed at most once. It reads answers by a parser
of its own, so that a fault of the product's encoder cannot hide itself.
"""

import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import accumulate
from typing import Any, Final, Protocol, TypeAlias

import attrs
import trio

from chaos.checkers.ordered.queues import HUNG_UP
from chaos.clients.redis.key_prefix import with_prefix
from chaos.clients.redis.stream import FRAME_BYTES_MAX, dial_simulated
from chaos.errors import NotPossible
from cluster.config.redis_ports import PortKind
from cluster.core.messages.operations import chain_of
from cluster.core.reserved_keys import DATABASES
from cluster.errors import ConnectionLost, Unavailable
from cluster.net.simulation.network import MemoryTransport

Command: TypeAlias = Sequence[str | int]
LOGIN_S: Final = 3.0
AGAIN_S: Final = 0.05
"""The pause after a node has not accepted a connection."""
REPEATED_ANYWHERE: Final = ("LOADING ", "NOAUTH ", "WRONGPASS ")
"""redis-py sends a pipeline again if any answer begins so."""
REPEATED_IF_FIRST: Final = ("LOADING ", "CLUSTERDOWN ", "TRYAGAIN ")
"""go-redis does if its first answer begins so."""

CRLF: Final = b"\r\n"


@attrs.frozen
class ErrorReply:
    """An answer that is an error."""

    text: str


class LinkStream(Protocol):
    """An open connection. `session` is its id in traces, or 0 if the client cannot know that."""

    frame_sizes: list[int]

    @property
    def session(self) -> int: ...  # noqa: D102

    async def send_all(self, data: bytes, /) -> None: ...  # noqa: D102

    async def receive_some(self, bytes_max: int, /) -> bytes: ...  # noqa: D102


type Dial = Callable[[str, PortKind], AbstractAsyncContextManager[LinkStream]]
"""Connects to a port of a node, or raises `ConnectionLost`."""


@attrs.frozen
class RedisUse:
    """What the links of a run share: their key prefix and token, and what they have used so far."""

    prefix: str = ""
    token: str | None = attrs.field(default=None, repr=False)
    ports: set[PortKind] = attrs.field(factory=set)
    databases: set[int] = attrs.field(factory=set)


class RedisLink:
    """A connection that is opened when needed, at a random node.

    Args:
        way: the transport of a simulated host, or a `Dial`.
        nodes: returns the names of all nodes.
        rng: chooses the node, and where bytes are cut.
        ports: those that the nodes have open.
        use: see `RedisUse`.

    Attributes:
        count: how many connections it has opened.
        node: the one that it has dialled last.
        port: the port of that node.
        chain: of its last command in the traces; 0: unknown.
    """

    def __init__(
        self,
        way: MemoryTransport | Dial,
        nodes: Callable[[], Sequence[str]],
        rng: random.Random,
        ports: Sequence[PortKind] = (PortKind.ALL,),
        use: RedisUse | None = None,
    ) -> None:
        self.use: Final = use or RedisUse()
        self.ports: Final = ports
        self.port = PortKind.ALL
        self._dial: Final[Dial] = way if callable(way) else partial(dial_simulated, way, rng)
        self._nodes: Final = nodes
        self._rng: Final = rng
        self._stack: Final = AsyncExitStack()
        self._stream: LinkStream | None = None
        self._buffer = b""
        self.count = self.chain = 0
        self.node = ""
        self._is_divided = False
        """Whether the last pipeline was cut exactly between two commands."""

    def second(self) -> "RedisLink":
        """Return a further link of the same host, which the caller has to close."""
        return RedisLink(self._dial, self._nodes, self._rng, self.ports, self.use)

    async def open(self, node: str = "", ports: Sequence[PortKind] = (PortKind.ALL,)) -> None:
        """Connect to this node or a random one, at one of these ports, unless it is connected.

        Raises:
            Unavailable: the chosen node does not accept the connection.
        """
        if self._stream is not None:
            return
        self.node = node or self._rng.choice(self._nodes())
        self.port = self._rng.choice(ports) if len(ports) > 1 else ports[0]
        try:
            self._stream = await self._stack.enter_async_context(self._dial(self.node, self.port))
            self._buffer = b""
            self.chain = chain_of(self._stream.session, 0)
            await self.log_in()
        except ConnectionLost as lost:
            await trio.sleep(AGAIN_S)
            raise Unavailable(str(lost)) from None
        self.count += 1
        self.use.ports.add(self.port)
        self.use.databases.add(self.port.databases[0])

    async def log_in(self) -> None:
        """Send the token, if there is one; raises as `ask`. A node without tokens ignores it."""
        if self.use.token:
            answer, pong = await self.ask([["AUTH", self.use.token], ["PING"]], LOGIN_S)
            if isinstance(pong, ErrorReply) and pong.text.startswith("NOAUTH "):
                await self.close()
                raise ConnectionLost(f"{self.node} refuses the token: {answer.text}")

    async def close(self) -> None:
        """End the connection, if there is one."""
        self._stream = None
        await self._stack.aclose()

    async def ask(self, commands: Sequence[Command], timeout_s: float) -> list[Any]:
        """Send commands as one pipeline on the open connection, and return their answers.

        Raises:
            ConnectionLost: it has ended, or is closed for lack of answers.
        """
        with trio.move_on_after(timeout_s):
            await self.send(*commands)
            return [await self.receive() for _ in commands]
        await self.close()
        raise ConnectionLost(f"no answer within {timeout_s:g} s")

    async def send(self, *commands: Command) -> None:
        """Send commands; raises as `ask`."""
        encoded = [_encoded(self.confined(each)) for each in commands]
        async with self._using() as stream:
            self.chain += len(commands) if self.chain else 0
            await stream.send_all(b"".join(encoded))
            ends = {*accumulate(map(len, encoded[:-1]))}
            self._is_divided = not ends.isdisjoint(accumulate(stream.frame_sizes))

    def confined(self, command: Command) -> Command:
        """Return a command with the run's prefix, and record the database that it selects."""
        if self.use.prefix and str(command[0]).upper() == "SELECT":
            database = self.port.databases[int(command[1])]
            if database and database not in DATABASES:
                raise NotPossible(f"database {database} is not possible with --target: use 0")
            self.use.databases.add(database)
        return with_prefix(self.use.prefix, command)

    def reason_to_repeat(self, answers: Sequence[Any]) -> ErrorReply | None:
        """Return the error for which real clients would send all of the last pipeline again.

        None also if it was cut exactly between two commands: no server can tell it from two.
        """
        if self._is_divided:
            return None
        for at, answer in enumerate(answers):
            starts = REPEATED_ANYWHERE if at else REPEATED_ANYWHERE + REPEATED_IF_FIRST
            if isinstance(answer, ErrorReply) and answer.text.startswith(starts):
                return answer
        return None

    async def receive(self) -> Any:
        """Wait for an answer or message; raises as `ask`. A cancellation loses no bytes."""
        async with self._using() as stream:
            while True:
                try:
                    answer, end = _parsed(self._buffer, 0, self.use.prefix)
                except _Incomplete:
                    data = await stream.receive_some(FRAME_BYTES_MAX)
                    if not data:
                        raise trio.BrokenResourceError(HUNG_UP) from None
                    self._buffer += data
                else:
                    self._buffer = self._buffer[end:]
                    return answer

    @asynccontextmanager
    async def _using(self) -> AsyncIterator[LinkStream]:
        assert self._stream is not None, "it was opened"
        try:
            yield self._stream
        except trio.BrokenResourceError as error:
            await self.close()
            raise ConnectionLost(str(error)) from None


def _encoded(command: Command) -> bytes:
    words = [str(word).encode(errors="surrogateescape") for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


class _Incomplete(Exception):
    """More bytes are needed."""


def _parsed(data: bytes, at: int, prefix: str) -> tuple[Any, int]:
    """Return the answer that begins here, and its end. Texts become `str`, without the prefix."""
    end = data.find(CRLF, at)
    if end < 0:
        raise _Incomplete
    kind = chr(data[at])
    line = data[at + 1 : end].decode()
    end += len(CRLF)
    if kind == "+":
        return line, end
    if kind == "-":
        return ErrorReply(line), end
    number = int(line)
    if kind == ":":
        return number, end
    if number < 0:  # a negative length means nil
        return None, end
    if kind == "$":
        text_end = end + number
        if len(data) < text_end + len(CRLF):
            raise _Incomplete
        return data[end:text_end].decode().removeprefix(prefix), text_end + len(CRLF)
    assert kind == "*", f"no answer of version 2 begins with {kind!r}"
    items = []
    for _ in range(number):
        item, end = _parsed(data, end, prefix)
        items.append(item)
    return items, end
