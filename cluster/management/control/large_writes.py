"""The control topic `large_writes`."""

from typing import Any

from cluster.core.telemetry.large_writes import LargeWrites
from cluster.gateway.arguments import Arguments
from cluster.services.node_context import NodeContext


async def large_writes_topic(
    node: NodeContext, writes: LargeWrites, _: Arguments, _timeout_s: float
) -> Any:
    """The client and the key with the most bytes in large values in the last 10 s."""
    top = writes.top(node.environment.now())
    return {"node": node.node_id, **top._asdict(), "key": top.key.decode(errors="backslashreplace")}
