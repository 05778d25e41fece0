"""A connection that compresses its frames; see `wire.formats.frame_compression`."""

import threading
from functools import lru_cache
from typing import Final

from cluster.net.interface import Connection
from cluster.wire.formats.frame_compression import FrameCompressor


class CompressedConnection:
    """Wraps a `Connection`, compressing sent frames and decompressing received ones."""

    def __init__(self, inner: Connection, compressor: FrameCompressor) -> None:
        self._inner: Final = inner
        self._packer: Final = compressor
        self.remote: Final = inner.remote
        """The other end, as `host:port`."""
        self.certificate_names: Final = inner.certificate_names
        """The names in the other side's verified certificate, or () if it presented none."""
        self.aclose: Final = inner.aclose
        self.flush: Final = inner.flush
        self.watch: Final = inner.watch
        self.ping: Final = inner.ping
        self.send_receipt: Final = inner.send_receipt
        self.abort: Final = inner.abort

    @property
    def has_unsent(self) -> bool:
        """Whether bytes that `send_now` has accepted are still unsent."""
        return self._inner.has_unsent

    async def send(self, frame: bytes) -> None:
        """Send a whole frame; see `Connection.send`."""
        await self._inner.send(self._packer.compress(frame))

    def send_now(self, frame: bytes) -> bool:
        """Send a whole frame if that is possible without waiting; see `Connection.send_now`."""
        return self._inner.send_now(self._packer.compress(frame))

    async def receive(self) -> bytes:
        """Wait for the next frame; see `Connection.receive`.

        Raises:
            ConnectionLost: the connection has ended.
            ProtocolError: the frame cannot be decompressed.
        """
        return self._packer.decompress(await self._inner.receive())

    def take_arrived(self) -> bytes | None:
        """Return the next frame if it has been read already; see `Connection.take_arrived`.

        Raises:
            ProtocolError: the frame cannot be decompressed.
        """
        frame = self._inner.take_arrived()
        return None if frame is None else self._packer.decompress(frame)


def compressed(connection: Connection, compression: str, frame_bytes_max: int) -> Connection:
    """Wrap a connection in the negotiated compression, or return it as is if there is none."""
    if not compression:
        return connection
    return CompressedConnection(connection, _packer(frame_bytes_max, threading.get_ident()))


@lru_cache
def _packer(frame_bytes_max: int, _thread: int) -> FrameCompressor:
    """Return the compressor that a thread's connections share, since each one takes a megabyte."""
    return FrameCompressor(frame_bytes_max)
