"""Writes hops: trace records that say which work a message between actors carries.

One message may carry many requests, so its envelope cannot name them. A *subject* is the id of any
piece of work, such as a request or a round. Hops go only to an unsampled sink, because they are
useless in a sample and would displace other records from the ring buffer.
"""

from collections.abc import Callable
from typing import Final

from actors._fields import Record


class HopLog:
    """Writes the hops of one node.

    `read` and `carry` describe the next message that is sent, so call them just before the send.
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
        """Record that a connection's reader forwards a message from `peer` (empty for a client).

        If `subject` is 0, the message's handler identifies it later by calling `work`.
        """
        self._sink((
            self._next_seq(), self.clock(), "read", "", 0, 0, subject, 0,
            name, 0, waited_s, took_s, peer, 0,
        ))  # fmt: skip

    def carry(self, subject: int, name: str, peer: str = "") -> None:
        """Record that the next message carries `subject`, optionally destined for `peer`."""
        self._sink((
            self._next_seq(), self.clock(), "carry", "", 0, 0, subject, 0,
            name, 0, 0.0, 0.0, peer, 0,
        ))  # fmt: skip

    def work(self, subject: int, name: str, actor: str) -> None:
        """Record that the actor's current handler is working on a subject."""
        self._sink((
            self._next_seq(), self.clock(), "work", actor, 0, 0, subject, 0,
            name, 0, 0.0, 0.0, "", 0,
        ))  # fmt: skip

    def lead(self, subject: int, to: int, name: str = "", peer: str = "") -> None:
        """Record that `subject` causes another subject, `to`.

        If `name` is given, `--handlers` lists `to` as background work.
        """
        self._sink((
            self._next_seq(), self.clock(), "lead", "", 0, to, subject, 0,
            name, 0, 0.0, 0.0, peer, 0,
        ))  # fmt: skip
