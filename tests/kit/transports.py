"""A transport whose streams are no sockets, and one of whose methods can misbehave."""

import sys
from asyncio import CancelledError
from pathlib import Path

import trio

from docs.examples.plugins.unix_sockets import UnixSockets


class Unprintable(Exception):
    def __str__(self):
        return self.missing


class Wrapped(UnixSockets):
    """A method misbehaves while the folder has a file of its name, whose text says how."""

    async def run(self, method, *arguments):
        switch = Path(self.folder, method.__name__)
        match switch.read_text() if switch.exists() else "":  # noqa: ASYNC240 - a few bytes
            case "raises":
                raise RuntimeError("out of\norder")
            case "raises a group":
                raise BaseExceptionGroup("of its nursery", [CancelledError()])
            case "is unprintable":
                raise Unprintable
            case "exits":
                sys.exit("no settings")
            case "hangs":
                await trio.sleep_forever()
            case "returns":
                return 7
        return await method(*arguments)

    async def dial(self, address):
        found = await self.run(super().dial, address)
        return Pipe(self, found) if isinstance(found, trio.abc.Stream) else found

    async def listen(self, address):
        found = await self.run(UnixSockets(self.folder).listen, address)
        return Door(self, found) if isinstance(found, trio.abc.Listener) else found


class Door(trio.abc.Listener):
    def __init__(self, transport, inner):
        self.transport, self.inner = transport, inner

    async def accept(self):
        found = await self.transport.run(self.inner.accept)
        return Pipe(self.transport, found) if isinstance(found, trio.abc.Stream) else found

    async def aclose(self):
        await self.inner.aclose()


class Pipe(trio.abc.Stream):
    def __init__(self, transport, inner):
        self.transport, self.inner = transport, inner

    async def send_all(self, data):
        await self.transport.run(self.inner.send_all, data)

    async def wait_send_all_might_not_block(self):
        await self.inner.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes=None):
        return await self.transport.run(self.inner.receive_some, max_bytes)

    async def aclose(self):
        self.inner.socket.close()
        await self.transport.run(self.inner.aclose)
