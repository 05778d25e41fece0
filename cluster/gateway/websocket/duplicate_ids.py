"""Detects a duplicate node id: whether another node with the same id still runs.

A restarted node greets its peers while the connection of its last boot may look open for a long
time: if its machine vanished, that connection was never closed. So an open connection proves
nothing. Instead, this module dials the address of that boot and looks which node answers.
"""

from typing import Final

import trio

from cluster.client.drivers.access import ClientAccess
from cluster.environment import Environment
from cluster.errors import ClusterError
from cluster.net.handshake import dial_handshake
from cluster.services.messages.front_door import PeerConnection
from cluster.wire.codec import Codec
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import client_hello

ANSWER_TIMEOUT_S: Final = 1.0
"""Longest wait for the answer; shorter than the new node waits for its `Welcome`."""


async def still_runs(
    known: PeerConnection, environment: Environment, limits: FrameLimits, token: str | None
) -> bool:
    """Whether a node still answers at its address in the boot that was connected.

    Args:
        known: the connection of that boot to this node.
        environment: the network.
        limits: of frames.
        token: that nodes use to authenticate as clients.
    """
    dial = environment.transport.dial
    with trio.move_on_after(ANSWER_TIMEOUT_S):
        try:
            async with dial(known.address, timeout_s=ANSWER_TIMEOUT_S) as connection:
                # Dial as a client, which every release accepts. Nothing is requested, so the
                # session has no effect.
                found = await dial_handshake(
                    connection,
                    client_hello(known.boot),
                    Codec("msgpack", limits),
                    credential=ClientAccess(token=token).credential(environment.entropy),
                )
        except ClusterError:
            return False
        return (found.node_id, found.boot) == (known.node_id, known.boot)
    return False
