"""Flows: procedures that wait for the store without an event loop, and what they may ask for.

A **flow** is a generator. It yields a request, and is resumed with the reply. Or it yields a time,
and is resumed at that time, or earlier if its scheduler has **news**. So after a wait, a flow has
to check its condition again. Code that changes such a condition has to `nudge` that scheduler.
"""

from collections.abc import Generator, Sequence
from typing import Any, TypeAlias

import attrs

from cluster.core.messages.operations import ClientRequest, FailureCode, Refused


@attrs.frozen
class ListKeys:
    """Asks for the keys of the whole cluster that have a prefix; the reply is `KeysListed`."""

    request_id: int
    deadline: float
    prefix: bytes


@attrs.frozen
class KeysListed:
    """The reply to `ListKeys`."""

    request_id: int
    keys: Sequence[bytes]


@attrs.frozen
class RollCall:
    """Asks which of the transactions with these chains have lost a client; see `Absentees`."""

    request_id: int
    deadline: float
    chains: tuple[int, ...]


@attrs.frozen
class Absentees:
    """The reply to `RollCall`.

    Attributes:
        request_id: of the roll call.
        transactions: those of which a client has left, or has lost its right to the command. Each
            has its chain, and the positions of its clients that are still connected.
    """

    request_id: int
    transactions: tuple[tuple[int, frozenset[int]], ...]


FlowRequest: TypeAlias = ClientRequest | ListKeys | RollCall
type Flow[T] = Generator[FlowRequest | float, Any, T]


def answer_in(reply: Any) -> str:
    """`ok`, or the first failure in a reply of the store."""
    failures = [reply] if type(reply) is Refused else reply.failures
    return FailureCode(failures[0].code).name.lower() if failures else "ok"
