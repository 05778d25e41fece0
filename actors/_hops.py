"""Hops: records that say which work a message between actors carries.

One message may carry many requests, so its envelope cannot name them. A *subject* is the id of any
piece of work, such as a request or a round. Hops go only to a sink that gets all records: they are
of no use in a sample, and would shorten what the ring remembers.
"""

from collections.abc import Callable
from typing import Final

from actors._fields import Record


class HopLog:
    """Writes the hops of one node.

    `read` and `carry` are about the next message that is sent, so call them just before that.
    """

    def __init__(
        self,
        sink: Callable[[Record], None],
        next_seq: Callable[[], int],
        clock: Callable[[], float],
    ) -> None:
        self._sink: Final = sink
        self._next_seq: Final = next_seq
        self.clock = clock

    def read(self, subject: int, name: str, peer: str, waited_s: float, took_s: float) -> None:
        """Record that a reader passes on what it got from a peer, or else from a client.

        With the subject 0, the handler of the message names it by `work`.
        """
        self._sink((
            self._next_seq(), self.clock(), "read", "", 0, 0, subject, 0,
            name, 0, waited_s, took_s, peer, 0,
        ))  # fmt: skip

    def carry(self, subject: int, name: str, peer: str = "") -> None:
        """Record that the next message carries a subject, and for which peer."""
        self._sink((
            self._next_seq(), self.clock(), "carry", "", 0, 0, subject, 0,
            name, 0, 0.0, 0.0, peer, 0,
        ))  # fmt: skip

    def work(self, subject: int, name: str, actor: str) -> None:
        """Record that an actor works on a subject in the handler that it runs now."""
        self._sink((
            self._next_seq(), self.clock(), "work", actor, 0, 0, subject, 0,
            name, 0, 0.0, 0.0, "", 0,
        ))  # fmt: skip

    def lead(self, subject: int, to: int, name: str = "", peer: str = "") -> None:
        """Record that one subject leads to another. With a name, that one is listed for users."""
        self._sink((
            self._next_seq(), self.clock(), "lead", "", 0, to, subject, 0,
            name, 0, 0.0, 0.0, peer, 0,
        ))  # fmt: skip
