"""Runs the trio driver and its tasks for the duration of an `async with` block."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import trio

from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.limits import FRAME_BYTES_MAX
from cluster.client.drivers.on_trio import TrioDriver
from cluster.client.drivers.preloading import preload_client
from cluster.environment import Environment, RealEnvironment
from cluster.net.interface import ConnectionLimits
from cluster.plugins import StreamTransport
from cluster.wire.codec import CodecName

if TYPE_CHECKING:
    from cluster.net.tls.trust import Trust


@asynccontextmanager
async def opened(
    seeds: Sequence[str],
    codec: CodecName,
    environment: Environment | None,
    timeout_s: float,
    access: ClientAccess,
    *,
    required: bool,
    transport_name: str = "",
) -> AsyncIterator[TrioDriver]:
    """Yield a driver that is connected to the cluster. See `connect` for arguments and errors."""
    failure: BaseException | None = None
    async with trio.open_nursery() as nursery:
        driver = TrioDriver(
            seeds,
            environment or real_environment(access.tls),
            nursery,
            codec,
            access,
            transport_name,
        )
        try:
            await driver.start(timeout_s, required=required)
            yield driver
        except BaseException as error:  # noqa: BLE001 - raised below, without the nursery's group
            failure = error
        driver.close()
        nursery.cancel_scope.shield = True  # any outer cancellation is already in `failure`
        nursery.cancel_scope.cancel("the client is closed")
    if failure is not None:
        raise failure


def real_environment(trust: "Trust | None", streams: StreamTransport | None = None) -> Environment:
    """Return the real environment. Websockets are imported late, as simulations do not use them."""
    from cluster.net.websocket.transport import WebSocketTransport  # noqa: PLC0415 - see above

    preload_client()
    limits = ConnectionLimits(frame_bytes_max=FRAME_BYTES_MAX)
    return RealEnvironment(None, WebSocketTransport(limits, trust=trust, streams=streams))
