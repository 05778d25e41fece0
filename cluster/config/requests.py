"""Options for the limits of requests, and for how they are served."""

from typing import ClassVar, Final

import attrs

from cluster.core.types import VALUE_BYTES_MAX, Level
from cluster.parsing.option_table import count, milliseconds, option, seconds, size, switch
from cluster.parsing.values import choice, one_of

FRAME_VALUES_MIN: Final = 2
"""A frame must hold this many values of the largest size: room for the value itself, base64 under
the JSON codec, and envelope."""
USUAL_FRAME_BYTES: Final = 4 << 20


@attrs.frozen(kw_only=True, slots=False)
class RequestOptions:
    """Limits of requests, measures against slow ones, and the frames that carry them."""

    TITLE: ClassVar[str] = "Requests and frames"

    request_timeout_s: float = seconds(
        "request-timeout", "1ms", "1h", "2s", "timeout for an HTTP request or Redis command"
    )
    """The Python client and the CLI set their own deadlines."""

    read_consistency: Level = option(  # noqa: RUF009 - makes an attrs field, not a value
        "read-consistency",
        choice(Level),
        "LEVEL",
        "QUORUM",
        "default consistency level for Redis and HTTP reads",
    )
    """The Python client has its own default. With `ONE`, Redis clients begin as `READONLY`."""

    write_consistency: Level = option(  # noqa: RUF009 - as above
        "write-consistency",
        choice(Level),
        "LEVEL",
        "QUORUM",
        "default consistency level for cache port and HTTP writes, including deletes",
    )
    """Conditional requests are always `LINEARIZABLE`."""

    value_max_bytes: int = size(
        "value-max",
        "1B",
        f"{VALUE_BYTES_MAX >> 20}MiB",
        "1MiB",
        "largest value that this node accepts",
    )
    """It applies to the encoded size. Larger writes fail with `ValueTooLarge`, but existing values
    are kept."""

    ordered_steps_max: int = count(
        "ordered-steps-max",
        "1000",
        "10000000000",
        "10000000",
        "step limit for a transaction, command or script in an ordered database",
    )
    """A step is one row or KiB read or written, or 50 Lua instructions. The leader's setting
    applies."""

    ordered_bytes_max: int = size(
        "ordered-bytes-max",
        "1MiB",
        "1GiB",
        "512MiB",
        "size limit for a transaction in an ordered database",
    )
    """It applies separately to writes, replies, each command's reads, and Lua memory."""

    script_steps_max: int = count(
        "script-steps-max", "1000", "200000", "20000", "step limit for a script on the cache port"
    )
    """Scripts in databases 0 to 15 of that port block the node, by default for at most 0.1 s."""

    frame_max_bytes: int = size(
        "frame-max",
        "64KiB",
        "256MiB",
        None,
        "largest websocket message",
        unset="4MiB, or twice --value-max if that is more",
        derived=lambda options: max(USUAL_FRAME_BYTES, FRAME_VALUES_MIN * options.value_max_bytes),
    )
    """Nothing larger is ever read or allocated. At least twice `--value-max`."""

    clock_offset_max_ms: int = milliseconds(
        "clock-offset-max", "1ms", "1h", "500ms", "how far ahead another node's clock may be"
    )
    """Beyond that, its stamps are refused. A client's clock may be ahead by half as much."""

    no_hedging: bool = switch("no-hedging", "do not query an extra replica when a read is slow")
    """Reads then try another replica only when they are resent, after 200 ms."""

    codec: str = option(
        "codec",
        one_of("msgpack", "json"),
        "NAME",
        "msgpack",
        "encoding of frames to peers: msgpack or json",
    )
    """On incoming connections, a node replies in the other side's encoding."""

    compression: str = option(
        "compression",
        one_of("none", "zstd"),
        "NAME",
        "none",
        "frame compression, if the other side supports it: none or zstd",
    )
    """Frames of at least 1 KiB are compressed if that makes them smaller."""
