"""The messages of the control protocol, which sends queries and commands to a single node.

A request names a topic (`status`, `ring`, `stats`, ...) and carries a flat mapping of arguments.
Its reply carries the same JSON-like body that the HTTP API returns. The command line, the HTTP API
and simulations all use this protocol. The topics and their replies are defined by the node's
gateway, not by the wire format.
"""

from typing import Any

import attrs


@attrs.frozen
class ControlRequest:
    """A query or command for a node.

    Attributes:
        request_id: chosen by the client, unique on its connection.
        deadline: seconds on the local clock; sent as remaining budget.
        arguments: named scalar values.
    """

    request_id: int
    deadline: float
    topic: str
    arguments: dict[str, str | int | float | bool]


@attrs.frozen
class ControlReply:
    """The reply: None, bool, int, float, str, bytes, or lists and `str`-keyed mappings of these."""

    request_id: int
    body: Any
