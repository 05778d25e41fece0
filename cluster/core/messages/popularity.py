"""The message by which owners tell each other which keys are popular."""

import attrs


@attrs.define
class PopularKeys:
    """Keys whose popularity has risen at the sender: their hashes, and one count for each."""

    hashes: list[int]
    counts: bytes
