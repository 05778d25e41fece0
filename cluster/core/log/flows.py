"""Flows: procedures that wait for the store without an event loop, and what they may ask for.

A **flow** is a generator. It yields a request, and is resumed with the reply. Or it yields a time,
and is resumed at that time, or earlier if its scheduler has **news**. So after a wait, a flow has
to check its condition again. Code that changes such a condition has to `nudge` that scheduler.
"""

from collections.abc import Generator
from typing import Any, Protocol

from cluster.core.messages.operations import FailureCode, Refused


class FlowRequest(Protocol):
    """A request to the store, or one that only the application's actor knows."""

    @property
    def request_id(self) -> int:
        """Its reply has the same id."""

    @property
    def deadline(self) -> float:
        """When the flow stops waiting, on the node's clock."""


type Flow[T] = Generator[FlowRequest | float, Any, T]


def answer_in(reply: Any) -> str:
    """`ok`, or the first failure in a reply of the store."""
    failures = [reply] if type(reply) is Refused else reply.failures
    return FailureCode(failures[0].code).name.lower() if failures else "ok"
