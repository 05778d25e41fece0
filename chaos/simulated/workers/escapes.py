"""The record of something that a worker did outside the simulation; see `boundary`."""

from typing import Final

import attrs

ESCAPES_KEPT: Final = 20


@attrs.frozen
class Escape:
    """Something real that a worker has used.

    Attributes:
        what: such as "connection to 127.0.0.1:9200".
        place: the file and line number in the application.
        source: the text of that line.
        remedy: one sentence that says what to do about it.
    """

    what: str
    place: str
    source: str
    remedy: str
