"""The messages between nodes about channels of PUBLISH and SUBSCRIBE."""

from collections.abc import Iterator

import attrs


@attrs.define
class Published:
    """Messages that were published at the sender, with their numbers in its boot."""

    numbers: list[int]
    times_ms: list[int]
    channels: list[bytes]
    contents: list[bytes]

    def rows(self) -> Iterator[tuple[int, int, bytes, bytes]]:
        """Number, time, channel and content of each message."""
        return zip(self.numbers, self.times_ms, self.channels, self.contents, strict=True)


@attrs.define
class PublishedReply:
    """How many times each message of a `Published` was heard, by its boot and first number."""

    boot: int
    first: int
    heard: list[int]
