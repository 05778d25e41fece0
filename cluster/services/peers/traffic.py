"""Counters of the traffic on a node's connections: frames, bytes, messages per frame.

The code that sends or receives frames adds to them.
"""

from typing import Final

from cluster.core.telemetry.metrics import Registry


class Traffic:
    """The counters of one kind of connection (`peer` or `client`)."""

    def __init__(self, registry: Registry, kind: str) -> None:
        frames = ("frames", "Frames by direction.", "kind", kind, "direction")
        size = (
            "frame_bytes",
            "Frame bytes, excluding websocket overhead.",
            "kind",
            kind,
            "direction",
        )
        heartbeats = "Frames sent that contained only failure detector messages."
        dropped = "Messages dropped while disconnected. Those that need a reply are resent."
        overflowed = (
            "Messages dropped because a slow peer's buffer was full. Those that need a reply are "
            "resent."
        )
        replaced = "Unresponsive outgoing connections replaced by working ones."
        series = registry.counters(
            {
                "frames_out": (*frames, "out"),
                "frames_in": (*frames, "in"),
                "bytes_out": (*size, "out"),
                "bytes_in": (*size, "in"),
                "heartbeats": ("heartbeat_frames", heartbeats, "kind", kind),
                "dropped": ("messages_dropped", dropped, "kind", kind),
                "overflowed": ("messages_overflowed", overflowed, "kind", kind),
                "replaced": ("connections_replaced", replaced, "kind", kind),
                "errors": (
                    "protocol_errors",
                    "Connections closed because of a malformed frame.",
                    "kind",
                    kind,
                ),
            }
        )
        self.frames_out: Final = series["frames_out"]
        self.frames_in: Final = series["frames_in"]
        self.bytes_out: Final = series["bytes_out"]
        self.bytes_in: Final = series["bytes_in"]
        self.heartbeats: Final = series["heartbeats"]
        self.dropped: Final = series["dropped"]
        self.overflowed: Final = series["overflowed"]
        self.replaced: Final = series["replaced"]
        self.protocol_errors: Final = series["errors"]
        self.peer_bytes: Final = registry.counter(
            "hypercache_dist_peer_bytes_total",
            "Frame bytes exchanged with each peer, before compression.",
            ("node", "direction"),
        )
        self.batch: Final = registry.histogram(
            "hypercache_dist_frame_messages", "Messages per frame sent.", ("kind",)
        ).labels(kind)
