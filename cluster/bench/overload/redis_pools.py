"""Redis connections for asyncio, as client libraries behind a load balancer keep them.

Each command takes a connection for itself, to a random node. A connection is closed after a
timeout. A node that refuses connections is avoided for a second; a slow one keeps its share.
"""

import asyncio
import random
import ssl
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final

import attrs

from cluster.bench.overload.plan import CALL_TIMEOUT_S
from cluster.net.addresses import parse_address

CONNECTIONS_MAX: Final = 200
"""Most connections to each node."""

AVOID_S: Final = 1.0
RECEIVE_BYTES: Final = 64 * 1024


class PoolExhausted(Exception):
    """All connections to the chosen node wait for answers."""


class RefusedRedisCall(Exception):
    """A node answered with an error; the message is its first word."""


class _Link:
    """One connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        import hiredis  # noqa: PLC0415 - an extra

        self._reader: Final = reader
        self._writer: Final = writer
        self._parser: Final = hiredis.Reader()
        self._pack: Final[Callable[[Any], bytes]] = hiredis.pack_command

    @property
    def is_open(self) -> bool:
        return not self._reader.at_eof() and not self._writer.is_closing()

    async def ask(self, *words: bytes | int) -> Any:
        self._writer.write(self._pack(words))
        while (answer := self._parser.gets()) is False:
            received = await self._reader.read(RECEIVE_BYTES)
            if not received:
                raise ConnectionResetError("the node closed the connection")
            self._parser.feed(received)
        return answer

    def close(self) -> None:
        self._writer.transport.abort()


@attrs.define
class _Pool:
    """The connections to one node."""

    address: str
    idle: list[_Link] = attrs.field(factory=list)
    in_use: int = 0
    avoided_until: float = -inf


class RedisPools:
    """Connections to the Redis ports of all nodes."""

    def __init__(
        self,
        addresses: Sequence[str],
        database: int,
        tls: ssl.SSLContext | None,
        rng: random.Random,
    ) -> None:
        self._pools: Final = [_Pool(address) for address in addresses]
        self._database: Final = database
        self._tls: Final = tls
        self._rng: Final = rng

    async def ask(self, *words: bytes | int) -> None:
        """Run a command, and discard its answer. Only a refused connection is tried elsewhere.

        Raises:
            TimeoutError: no answer came in time.
            OSError: the connection broke, or all nodes refuse connections.
            PoolExhausted: no connection was free.
            RefusedRedisCall: the node refused the command.
        """
        now = asyncio.get_running_loop().time()
        pools = [each for each in self._pools if each.avoided_until <= now]
        async with asyncio.timeout(CALL_TIMEOUT_S):
            for pool in self._rng.sample(pools, len(pools)):
                try:
                    return await self._ask_at(pool, words)
                except ConnectionRefusedError:
                    pool.avoided_until = now + AVOID_S
        raise ConnectionRefusedError("all nodes refuse connections")

    def close(self) -> None:
        """Close the idle connections."""
        for pool in self._pools:
            while pool.idle:
                pool.idle.pop().close()

    async def _ask_at(self, pool: _Pool, words: Sequence[bytes | int]) -> None:
        if pool.in_use >= CONNECTIONS_MAX:
            raise PoolExhausted
        pool.in_use += 1
        link = _take_idle(pool)
        try:
            if link is None:
                host, port = parse_address(pool.address)
                link = _Link(*await asyncio.open_connection(host, port, ssl=self._tls))
                if self._database:
                    _check(await link.ask(b"SELECT", self._database))
            answer = await link.ask(*words)
        except BaseException:
            if link is not None:
                link.close()
            raise
        finally:
            pool.in_use -= 1
        pool.idle.append(link)
        _check(answer)


def _take_idle(pool: _Pool) -> _Link | None:
    while pool.idle:
        link = pool.idle.pop()
        if link.is_open:
            return link
        link.close()
    return None


def _check(answer: object) -> None:
    if isinstance(answer, Exception):
        raise RefusedRedisCall(str(answer).partition(" ")[0])
