"""Encodes messages to frames, and decodes frames.

A frame is `[version, clock, epoch, digest, [message, ...]]`, and a message is `[tag, field, ...]`.
Each message is encoded separately, and frames are assembled from the encoded messages. Sizes are
therefore exact, and messages that do not fit go into the next frame. Between clients and nodes, a
frame may end with a trailer; see `Frame`.

**Deadlines.** Machines do not share a clock. In memory, a deadline is a time in seconds on the
local clock. On the wire, it is the remaining budget in whole milliseconds, which the receiver adds
to its own clock. If the receiver also passes its wall clock, each budget is reduced by the frame's
transit time minus the maximum clock skew. A request that waited too long in a socket therefore
arrives expired.

**Invalid input.** For any bytes, `decode` either returns a frame in which every field has exactly
its declared type, or raises a `ProtocolError` that names the message and field. A false length
prefix cannot cause a large allocation. `decode` does not check whether keys, levels and times make
sense.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

from cluster.core.types import COUNTER_BITS
from cluster.errors import ProtocolError
from cluster.wire.client_family import CLIENT_FAMILY
from cluster.wire.client_messages import DEADLINE_FIELD, Frame, FrameHeader
from cluster.wire.family import MessageFamily, Reader, Writer
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.formats.msgpack_format import FIRST_BYTES, MsgpackFormat
from cluster.wire.formats.values import U64_MAX
from cluster.wire.handshake import PROTOCOL_VERSION, PROTOCOL_VERSION_MIN

if TYPE_CHECKING:
    from cluster.wire.formats.json_format import JsonFormat

CodecName: TypeAlias = Literal["msgpack", "json"]

BUDGET_MS_MAX: Final = 24 * 60 * 60 * 1000
"""Longest remaining budget that is written or accepted: one day."""

OFFSET_BOUND_MS_DEFAULT: Final = 500
"""The maximum skew between two wall clocks, which is subtracted from a frame's apparent age."""

KEEP_BYTES_MIN: Final = 4096
SAME_MOMENT_S: Final = 0.004
"""A large message that is sent on several links within this time is encoded only once. The copies
would differ only in their budgets, by less than a frame may wait on a busy machine.
"""
KEPT_BYTES_MAX: Final = 1024 * 1024
"""The size limit of the cache of encoded large messages, which a single message may exceed. Entries
stay in the cache until later large messages replace them.
"""

JSON_FIRST_BYTE: Final = b"["
_HEADER_FIELDS: Final = ("version", "clock", "epoch", "digest")
_FRAME_FIELDS: Final = 5
"""The number of required fields in a frame: the header fields and the message list. An optional
trailer may follow. Any further fields, which later releases may add, are ignored.
"""
_DEFAULT_LIMITS: Final = FrameLimits()


def _json_format(limits: FrameLimits) -> "JsonFormat":
    from cluster.wire.formats.json_format import JsonFormat  # noqa: PLC0415 - for those who watch the wire

    return JsonFormat(limits)


def codec_of(frame: bytes) -> CodecName:
    """Recognise the format of a frame by its first byte.

    Raises:
        ProtocolError: it is neither a msgpack nor a JSON frame.
    """
    first = frame[:1]
    if first and first in FIRST_BYTES:
        return "msgpack"
    if first and first == JSON_FIRST_BYTE:
        return "json"
    raise ProtocolError(f"neither a msgpack nor a JSON frame: it begins with {frame[:8].hex(' ')}")


class Codec:
    """Encodes and decodes in one format, for any number of connections.

    Its only state is a reused buffer, which grows to the size of the largest message encoded, and a
    cache of recently encoded large messages.
    """

    def __init__(
        self,
        name: CodecName = "msgpack",
        limits: FrameLimits = _DEFAULT_LIMITS,
        *,
        offset_bound_ms: int = OFFSET_BOUND_MS_DEFAULT,
    ) -> None:
        self.name: Final = name
        self.limits: Final = limits
        self._offset_bound_ms = offset_bound_ms
        self._format = MsgpackFormat(limits) if name == "msgpack" else _json_format(limits)
        self._encoded: dict[int, tuple[Any, bytes]] = {}
        """Maps the `id()` of each recent large message to the message and its encoding."""
        self._encoded_at = 0.0
        self._encoded_bytes = 0
        self.message_bytes_max: Final = limits.frame_bytes_max - self._format.overhead_bytes
        """The size of the largest encoded message that fits in a frame."""

    def encode_message(self, message: Any, now: float) -> bytes:
        """Encode one message.

        Args:
            message: an instance of a type in `MESSAGE_TYPES`.
            now: the current time in seconds, on the same clock as the message's deadline.

        Raises:
            ValueError: a value cannot be encoded, or the message is larger than a frame.
        """
        if self._encoded and now - self._encoded_at < SAME_MOMENT_S:
            encoded = self._encoded.get(id(message))
            if encoded is not None:
                return encoded[1]
        deadline_at, write = _WRITERS[type(message)]
        row = write(message)
        if deadline_at:
            budget_ms = (row[deadline_at] - now) * 1000
            row[deadline_at] = int(min(max(budget_ms, 0), BUDGET_MS_MAX))
        try:
            part = self._format.dumps(row)
        except (TypeError, OverflowError) as error:
            raise ValueError(f"{type(message).__name__} cannot be encoded: {error}") from error
        if len(part) > self.message_bytes_max:
            raise ValueError(
                f"{type(message).__name__} of {len(part)} bytes is over the frame limit of "
                f"{self.limits.frame_bytes_max} bytes"
            )
        if len(part) > KEEP_BYTES_MIN:
            self._encoded_bytes += len(part)
            if now - self._encoded_at >= SAME_MOMENT_S or self._encoded_bytes > KEPT_BYTES_MAX:
                self._encoded, self._encoded_at, self._encoded_bytes = {}, now, len(part)
            self._encoded[id(message)] = message, part
        return part

    def fitting(self, parts: Sequence[bytes], start: int = 0) -> int:
        """Return the end index of the longest run of `parts` from `start` that fits in one frame.

        Each part comes from `encode_message`, so at least one always fits.
        """
        room = self.message_bytes_max
        last = min(len(parts), start + self.limits.messages_max)
        separators = self._format.separator_bytes * (last - start)
        if last == len(parts) and start == 0 and sum(map(len, parts)) + separators <= room:
            return last
        for end in range(start, last):
            room -= len(parts[end]) + self._format.separator_bytes
            if room < 0 and end > start:
                return end
        return last

    def assemble(self, header: FrameHeader, parts: Sequence[bytes], trailer: int = 0) -> bytes:
        """Join encoded messages into one frame. A trailer of 0 is omitted.

        Raises:
            ValueError: the messages exceed the frame limits; see `fitting`.
        """
        head = (PROTOCOL_VERSION, header.clock, header.epoch, header.digest)
        frame = self._format.assemble(head, parts, trailer)
        if len(frame) > self.limits.frame_bytes_max or len(parts) > self.limits.messages_max:
            raise ValueError(f"{len(parts)} messages of {len(frame)} bytes do not fit one frame")
        return frame

    def encode(self, header: FrameHeader, messages: Sequence[Any], now: float) -> bytes:
        """Encode messages that are known to fit in a single frame."""
        return self.assemble(header, [self.encode_message(message, now) for message in messages])

    def decode(
        self, frame: bytes, now: float, wall_ms: Callable[[float], int] | None = None
    ) -> Frame:
        """Decode a frame.

        Args:
            frame: one received frame.
            now: the current time in seconds, on the clock used for deadlines.
            wall_ms: converts `now` to this node's wall clock, to subtract the frame's age from its
                budgets. Pass None if the sender is a client, whose header only echoes a clock.

        Raises:
            ProtocolError: the frame violates the protocol; the message says where.
        """
        if len(frame) > self.limits.frame_bytes_max:
            raise ProtocolError(
                f"a frame of {len(frame)} bytes, at most {self.limits.frame_bytes_max}"
            )
        content = self._format.loads(frame)
        if type(content) is not list or len(content) < _FRAME_FIELDS:
            raise ProtocolError(f"a frame is a list of {_FRAME_FIELDS} fields")
        version, clock, epoch, digest, rows = content[:_FRAME_FIELDS]
        if not (
            type(version) is type(clock) is type(epoch) is type(digest) is int
            and PROTOCOL_VERSION_MIN <= version <= PROTOCOL_VERSION
            and 0 <= clock | epoch | digest <= U64_MAX
            and type(rows) is list
            and len(rows) <= self.limits.messages_max
        ):
            raise self._bad_head(content)
        header = FrameHeader(clock, epoch, digest)
        start: float | None = None
        messages = []
        for row in rows:
            if type(row) is not list or not row or type(row[0]) is not int:
                raise ProtocolError("a message is a list that begins with its tag")
            try:
                message_type, deadline_at, read = _READERS[row[0]]
            except KeyError:
                raise ProtocolError(f"unknown message type {row[0]}") from None
            try:
                if deadline_at and len(row) > deadline_at:
                    if start is None:
                        start = now if wall_ms is None else now - self._age_s(clock, wall_ms(now))
                    row[deadline_at] = start + _budget_s(row[deadline_at])
                messages.append(read(row))
            except ValueError as error:
                raise ProtocolError(f"{message_type.__name__}.{error}") from None
        trailer = content[_FRAME_FIELDS] if len(content) > _FRAME_FIELDS else 0
        is_trailer = type(trailer) is int and 0 <= trailer <= U64_MAX  # else ignore the field
        return Frame(header, messages, trailer if is_trailer else 0)

    def _bad_head(self, content: list[Any]) -> ProtocolError:
        """Return an error that describes the invalid header field or message list."""
        for name, value in zip(_HEADER_FIELDS, content, strict=False):
            if type(value) is not int or not 0 <= value <= U64_MAX:
                return ProtocolError(f"frame header {name}: expected an int of 64 bits")
        version, rows = content[0], content[len(_HEADER_FIELDS)]
        if not PROTOCOL_VERSION_MIN <= version <= PROTOCOL_VERSION:
            return ProtocolError(f"frame of protocol version {version}, known: {PROTOCOL_VERSION}")
        if type(rows) is not list:
            return ProtocolError("frame messages: expected a list")
        return ProtocolError(f"{len(rows)} messages, at most {self.limits.messages_max}")

    def _age_s(self, clock: int, wall_ms: int) -> float:
        """Return a lower bound on a frame's age, or 0 if its sender has no hybrid `clock`."""
        if clock == 0:
            return 0.0
        return max(0, wall_ms - (clock >> COUNTER_BITS) - self._offset_bound_ms) / 1000


def _budget_s(budget_ms: Any) -> float:
    if type(budget_ms) is not int or not 0 <= budget_ms <= BUDGET_MS_MAX:
        raise ValueError(f"{DEADLINE_FIELD}: expected a budget of 0 to {BUDGET_MS_MAX} ms")
    return budget_ms * 0.001


class _Readers(dict[int, Reader]):
    """Readers by tag; each is created when the first such message arrives."""

    def __missing__(self, tag: int) -> Reader:
        family = CLIENT_FAMILY if tag in CLIENT_FAMILY.types else _node_family()
        reader = self[tag] = family.reader(tag)
        return reader


class _Writers(dict[type[Any], Writer]):
    """Writers by type; each is created when the first such message is sent."""

    def __missing__(self, kind: type[Any]) -> Writer:
        family = CLIENT_FAMILY if kind in CLIENT_FAMILY.tags else _node_family()
        writer = self[kind] = family.writer(kind)
        return writer


def _node_family() -> MessageFamily:
    """Import the messages that only nodes exchange. Clients never load them."""
    from cluster.wire.node_family import NODE_FAMILY  # noqa: PLC0415 - see above

    return NODE_FAMILY


_READERS: Final = _Readers()
_WRITERS: Final = _Writers()
