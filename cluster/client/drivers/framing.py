"""Encodes messages as frames, and adapts connections that carry whole frames."""

from typing import Final

from cluster.client.machine.core import ClientCore
from cluster.client.machine.output import Flush
from cluster.net.close_codes import CLOSE_NORMAL
from cluster.net.signs import OnSign, ignore_sign
from cluster.wire.codec import Codec


class WholeFrames:
    """Replaces `ClientWebSocket` when the connection already carries whole frames.

    Attributes:
        reason: why the client closed the connection.
        code: the corresponding close code.
        on_sign: called when the connection shows activity.
    """

    __slots__ = ("code", "on_sign", "outgoing", "reason")

    is_open: Final = True
    ended: Final = ""

    def __init__(self) -> None:
        self.outgoing = bytearray()
        self.on_sign: OnSign = ignore_sign
        self.code, self.reason = CLOSE_NORMAL, ""

    def framed(self, message: bytes) -> bytes:
        """Return the message unchanged, since it needs no framing."""
        return message

    def receive(self, data: bytes) -> list[bytes]:
        """Return the received data as a single message."""
        return [data]

    def close(self, code: int, reason: str) -> None:
        """Record why the client is closing the connection."""
        self.code, self.reason = code, reason


def frames_of(core: ClientCore, flush: Flush, codec: Codec, now: float, ticket: int) -> list[bytes]:
    """Encode a flush as frames, usually just one.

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
