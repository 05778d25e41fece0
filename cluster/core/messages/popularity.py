"""The message with which owners share key popularity."""

import attrs


@attrs.define
class PopularKeys:
    """The hashes and counts of keys whose popularity has risen at the sender."""

    hashes: list[int]
    counts: bytes
