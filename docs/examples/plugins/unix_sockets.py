"""A transport: nodes and clients of one machine talk over Unix sockets."""

from pathlib import Path

import trio


class UnixSockets:
    """Each address is the name of a socket in a folder."""

    def __init__(self, folder: str) -> None:
        self.folder = Path(folder)

    async def dial(self, address: str) -> trio.abc.Stream:
        """Connect to the socket of an address."""
        try:
            return await trio.open_unix_socket(self.folder / address)
        except FileNotFoundError:
            raise ConnectionRefusedError(f"{self.folder} has no such socket") from None

    async def listen(self, address: str) -> trio.abc.Listener:
        """Make the socket of an address. `bind` fails if a running node has it."""
        path = trio.Path(self.folder / address)
        await path.parent.mkdir(mode=0o700, exist_ok=True)
        try:
            probe = await self.dial(address)
        except ConnectionRefusedError:
            await path.unlink(missing_ok=True)  # a node that has ended leaves its file
        else:
            await probe.aclose()
        with trio.socket.socket(trio.socket.AF_UNIX) as sock:
            await sock.bind(str(path))
            sock.listen()
            return trio.SocketListener(sock.dup())
