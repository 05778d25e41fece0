"""Turns messages into frames, and frames into what a connection carries."""

from typing import Final

from cluster.client.machine.core import ClientCore
from cluster.client.machine.output import Flush
from cluster.net.close_codes import CLOSE_NORMAL
from cluster.net.signs import OnSign, ignore_sign
from cluster.wire.codec import Codec


class WholeFrames:
    """Takes the place of a `ClientWebSocket` if the connection itself carries whole frames.

    Attributes:
        reason: why the client has closed the connection.
        code: the close code for that reason.
        on_sign: gets the signs of life of the connection.
    """

    __slots__ = ("code", "on_sign", "outgoing", "reason")

    is_open: Final = True
    ended: Final = ""

    def __init__(self) -> None:
        self.outgoing = bytearray()
        self.on_sign: OnSign = ignore_sign
        self.code, self.reason = CLOSE_NORMAL, ""

    def framed(self, message: bytes) -> bytes:
        """A message as it crosses the wire: unchanged."""
        return message

    def receive(self, data: bytes) -> list[bytes]:
        """Return the messages in what was received."""
        return [data]

    def close(self, code: int, reason: str) -> None:
        """Note why the client closes the connection."""
        self.code, self.reason = code, reason


def frames_of(core: ClientCore, flush: Flush, codec: Codec, now: float, ticket: int) -> list[bytes]:
    """Encode messages as frames; nearly always that is one.

    Messages that cannot be encoded are reported to the core.
    """
    parts = []
    for message in flush.messages:
        try:
            parts.append(codec.encode_message(message, now))
        except ValueError as error:
            core.unsendable(message.request_id, str(error))
    if len(parts) == 1:
        return [codec.assemble(flush.header, parts, ticket)]
    frames = []
    start = 0
    while start < len(parts):
        end = codec.fitting(parts, start)
        frames.append(codec.assemble(flush.header, parts[start:end], ticket))
        start = end
    return frames
