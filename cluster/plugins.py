"""The four parts that a class from outside the package can replace; see docs/plugins.md.

A plug-in only needs the methods. It does not have to import or inherit from these classes.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    import trio

__all__ = ["SeedSource", "Serializer", "StreamTransport", "TokenVerifier"]


class StreamTransport(Protocol):
    """A replacement for TCP, which defines the meaning of `host:port` addresses."""

    async def dial(self, address: str, /) -> "trio.abc.Stream":
        """Open a stream to an address. Raises `ConnectionRefusedError` if no node listens there."""

    async def listen(self, address: str, /) -> "trio.abc.Listener[Any]":
        """Accept streams at an address. Raises `OSError` with `EADDRINUSE` if it is taken."""


class SeedSource(Protocol):
    """Discovers other nodes. It is polled in a thread."""

    def seeds(self, own_address: str, /) -> Iterable[str]:
        """Return the `host:port` of some or all nodes, given the calling node's address."""


class Serializer(Protocol):
    """Replaces msgpack for encoding values other than `bytes` and `str`."""

    def dumps(self, value: Any, /) -> bytes | str:
        """Encode a value; a string is stored as UTF-8. Exceptions become `InvalidValue`."""

    def loads(self, data: bytes, /) -> Any:
        """Decode bytes that `dumps` returned."""


class TokenVerifier(Protocol):
    """Verifies tokens that are not in the identity file. It is called in a thread."""

    def verify(self, token: str, /) -> Mapping[str, Any] | None:
        """Return the identity that a token belongs to; None if the token is unknown."""
