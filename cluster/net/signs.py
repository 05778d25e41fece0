"""Signs of life on a connection, other than whole frames; see `core.progress`."""

import enum
from collections.abc import Callable
from typing import TypeAlias


class Sign(enum.Enum):
    """What a connection has observed."""

    PROGRESS = enum.auto()
    """Another part of a large frame has arrived, at either end."""
    PONG = enum.auto()
    """The other end has answered a ping."""


OnSign: TypeAlias = Callable[[Sign], None]


def ignore_sign(_sign: Sign) -> None:
    """Do nothing. This is the default for a connection that is not watched."""
