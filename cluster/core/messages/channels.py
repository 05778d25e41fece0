"""Node-to-node messages for Redis PUBLISH and SUBSCRIBE."""

from collections.abc import Iterator

import attrs


@attrs.define
class Published:
    """Messages published on the sending node, numbered within its boot."""

    numbers: list[int]
    times_ms: list[int]
    channels: list[bytes]
    contents: list[bytes]

    def rows(self) -> Iterator[tuple[int, int, bytes, bytes]]:
        """Yield each message's number, time, channel and content."""
        return zip(self.numbers, self.times_ms, self.channels, self.contents, strict=True)


@attrs.define
class PublishedReply:
    """Receiver counts for each message in the `Published` identified by `boot` and `first`."""

    boot: int
    first: int
    heard: list[int]
