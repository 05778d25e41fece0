"""The client's end of a connection to the simulated Redis."""

import abc
from collections.abc import Sequence
from typing import Any, Final


class RedisEndpoint(abc.ABC):
    """The client's end of a connection.

    Attributes:
        address: what the client has dialled, such as `redis.example.com:6379`.
        inbox: the bytes that have arrived.
        is_reset: whether the server has ended the connection.
        is_closed: whether the client has.
    """

    def __init__(self) -> None:
        self.address = ""
        self.inbox: Final = bytearray()
        self.is_reset = self.is_closed = False

    @property
    def is_readable(self) -> bool:
        """Whether a read would return at once."""
        return bool(self.inbox) or self.is_reset or self.is_closed

    def take(self, size: int) -> bytes:
        """Remove bytes from the inbox."""
        data = bytes(self.inbox[:size])
        del self.inbox[:size]
        return data

    @abc.abstractmethod
    def send(self, commands: Sequence[Any]) -> None:
        """Send `SentCommand` objects, without blocking."""

    async def readable(self) -> None:
        """Wait on trio until the connection is readable."""
        raise NotImplementedError

    def close(self) -> None:
        """Close the connection."""
        self.is_closed = True
