"""Options for the limits of requests, and for how they are served."""

from typing import ClassVar, Final

import attrs

from cluster.core.values import VALUE_BYTES_MAX, Level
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
        "request-timeout", "1ms", "1h", "2s", "time limit of one HTTP request or Redis command"
    )
    """Requests of the Python client and of `hypercache` carry a deadline of their own."""

    read_consistency: Level = option(  # noqa: RUF009 - makes an attrs field, not a value
        "read-consistency",
        choice(Level),
        "LEVEL",
        "QUORUM",
        "level of Redis reads, and of HTTP reads that name none",
    )
    """The Python client has its own default. With `ONE`, Redis clients begin as `READONLY`."""

    write_consistency: Level = option(  # noqa: RUF009 - as above
        "write-consistency",
        choice(Level),
        "LEVEL",
        "QUORUM",
        "level of writes at the cache port, and of HTTP writes and deletes that name none",
    )
    """Requests with a condition are always `LINEARIZABLE`."""

    value_max_bytes: int = size(
        "value-max",
        "1B",
        f"{VALUE_BYTES_MAX >> 20}MiB",
        "1MiB",
        "largest value that clients can store",
    )
    """It is counted as the client has encoded it. Larger ones are refused with `ValueTooLarge`;
    those that nodes hold already stay."""

    ordered_steps_max: int = count(
        "ordered-steps-max",
        "1000",
        "10000000000",
        "10000000",
        "most steps of a transaction, command or script in an ordered database",
    )
    """A step is a row or KiB that is read or written, or 50 instructions of Lua. The setting of the
    database's leader applies."""

    ordered_bytes_max: int = size(
        "ordered-bytes-max",
        "1MiB",
        "1GiB",
        "512MiB",
        "most bytes of a transaction in an ordered database",
    )
    """The limit applies separately to its writes, its answers, the reads of one command, and the
    memory of Lua."""

    script_steps_max: int = count(
        "script-steps-max", "1000", "200000", "20000", "most steps of a script at the cache port"
    )
    """It applies to databases 0 to 15 of that port. Such a script holds up its node, with the
    default for at most 0.1 s."""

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
        "clock-offset-max", "1ms", "1h", "500ms", "how far the clock of another node may be ahead"
    )
    """Beyond that, its stamps are refused. A client's clock may be ahead by half as much."""

    no_hedging: bool = switch("no-hedging", "do not ask a further replica when a read is slow")
    """A read then asks another replica only when it resends its first message, after 200 ms."""

    codec: str = option(
        "codec",
        one_of("msgpack", "json"),
        "NAME",
        "msgpack",
        "encoding of frames to peers: msgpack or json",
    )
    """On connections that it has accepted, a node answers in the encoding of the other side."""

    compression: str = option(
        "compression",
        one_of("none", "zstd"),
        "NAME",
        "none",
        "compression of frames, if the other side supports it: none or zstd",
    )
    """Frames of 1 KiB and more are compressed if that makes them smaller. It costs CPU time, and
    saves network time."""
