"""The four parts that a class from outside the package can replace; see docs/plugins.md.

A plug-in only needs the methods. It does not have to import or inherit from these classes.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    import trio

__all__ = ["SeedSource", "Serializer", "StreamTransport", "TokenVerifier"]


class StreamTransport(Protocol):
    """Carries bytes in place of TCP. It decides what an address `host:port` stands for."""

    async def dial(self, address: str, /) -> "trio.abc.Stream":
        """Open a stream to an address. Raises `ConnectionRefusedError` if no node listens there."""

    async def listen(self, address: str, /) -> "trio.abc.Listener[Any]":
        """Accept streams at an address. Raises `OSError` with `EADDRINUSE` if it is taken."""


class SeedSource(Protocol):
    """Tells a node where other nodes are. It is asked again and again, in a thread."""

    def seeds(self, own_address: str, /) -> Iterable[str]:
        """Return `host:port` of some or all nodes, given that of the node that asks."""


class Serializer(Protocol):
    """Turns values that are neither `bytes` nor `str` into bytes and back, in place of msgpack."""

    def dumps(self, value: Any, /) -> bytes | str:
        """Encode a value; a string is stored as UTF-8. Exceptions become `InvalidValue`."""

    def loads(self, data: bytes, /) -> Any:
        """Decode bytes that `dumps` returned."""


class TokenVerifier(Protocol):
    """Knows tokens that are not in the identity file. It is asked in a thread."""

    def verify(self, token: str, /) -> Mapping[str, Any] | None:
        """Return the identity that a token belongs to; None if the token is unknown."""
