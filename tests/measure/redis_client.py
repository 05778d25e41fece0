"""A minimal client that sends pipelines to a Redis port or a Redis."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Final, TypeAlias

import trio

from cluster.bench.load.generator import LoadError
from cluster.net.addresses import parse_address

TIMEOUT_S: Final = 30.0
RECEIVE_BYTES: Final = 256 * 1024

Command: TypeAlias = tuple[bytes | str | int, ...]


class RedisPipelines:
    """One connection to each server."""

    def __init__(self, streams: Sequence[trio.SocketStream]) -> None:
        import hiredis  # noqa: PLC0415 - an extra

        self._streams: Final = streams
        self._readers: Final = [hiredis.Reader() for _ in streams]
        self._pack: Final[Callable[[Any], bytes]] = hiredis.pack_command

    async def set_many(self, items: Mapping[bytes, bytes], /) -> None:
        """Write keys in a pipeline of `SET`."""
        await self.ask({0: [("SET", key, value) for key, value in items.items()]})

    async def get_many(self, keys: Sequence[bytes], /) -> None:
        """Read keys that exist.

        Raises:
            LoadError: a key is missing.
        """
        [values] = await self.ask({0: [("MGET", *keys)]})
        if None in values:
            raise LoadError("MGET did not find a key that was written")

    async def set(self, key: bytes, value: bytes, /) -> None:
        """Write one key."""
        await self.set_many({key: value})

    async def get(self, key: bytes, /) -> None:
        """Read one key."""
        await self.get_many([key])

    async def ask(self, pipelines: Mapping[int, Sequence[Command]]) -> list[Any]:
        """Send a pipeline to each of these servers, then return all answers.

        Raises:
            LoadError: an answer is an error, or did not come.
        """
        with trio.move_on_after(TIMEOUT_S):
            try:
                for server, commands in pipelines.items():
                    await self._streams[server].send_all(b"".join(map(self._pack, commands)))
                answers: list[Any] = []
                for server, commands in pipelines.items():
                    answers += await self._receive(server, len(commands))
            except trio.BrokenResourceError as error:
                raise LoadError(f"a connection of the Redis load broke: {error}") from error
            return answers
        raise LoadError(f"the Redis load got no answer within {TIMEOUT_S:g} s")

    async def _receive(self, server: int, count: int) -> list[Any]:
        reader = self._readers[server]
        answers = list[Any]()
        while len(answers) < count:
            answer = reader.gets()
            if isinstance(answer, Exception):
                raise LoadError(f"the Redis load failed with {answer}")
            if answer is not False:  # False: the answer is not complete yet
                answers.append(answer)
            elif received := await self._streams[server].receive_some(RECEIVE_BYTES):
                reader.feed(received)
            else:
                raise LoadError("a server closed the connection of the Redis load")
        return answers


@asynccontextmanager
async def connect_redis(addresses: Sequence[str]) -> AsyncIterator[RedisPipelines]:
    """Connect to these servers during the block.

    Raises:
        OSError: one of them does not listen.
    """
    async with AsyncExitStack() as stack:
        streams = [
            await stack.enter_async_context(await trio.open_tcp_stream(*parse_address(address)))
            for address in addresses
        ]
        yield RedisPipelines(streams)
