"""Sends one control request to one node over a dedicated connection.

The client library picks a node for each request, but administration needs the answer of a specific
node. This module dials it, performs the handshake, sends the request, reads the answer and closes
the connection.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from cluster.client.drivers.access import ClientAccess
from cluster.core.messages.operations import Refused
from cluster.core.ring.cluster_ids import are_strangers
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS
from cluster.core.types import MS_PER_S
from cluster.environment import Environment, RealEnvironment
from cluster.errors import (
    ClusterError,
    ConnectionLost,
    HandshakeRefused,
    InternalError,
    InvalidKey,
    InvalidValue,
    Overloaded,
    ProtocolError,
    Timeout,
    Unauthorized,
    Unavailable,
    error_for,
)
from cluster.net.dialler_handshake import TOKEN_UNCHECKED
from cluster.net.handshake import dial_handshake
from cluster.net.interface import Connection
from cluster.net.nurseries import plain_nursery
from cluster.net.tls.trust import Trust
from cluster.net.websocket.transport import WebSocketTransport
from cluster.plugins import StreamTransport
from cluster.wire.client_messages import FrameHeader, ProtocolFailure
from cluster.wire.codec import Codec
from cluster.wire.control import ControlReply, ControlRequest
from cluster.wire.credentials import Token
from cluster.wire.handshake import Welcome, client_hello

REQUEST_ID: Final = 1
SESSION_BITS: Final = 64
RELAY_AFTER_S: Final = 0.25
"""How long a member may take to accept a connection before a relay is tried as well."""
RELAYS_MAX: Final = 2
"""Maximum number of targets that are tried as the relay for one request."""
_NO_HEADER: Final = FrameHeader(0, 0, 0)
_ERRORS: Final[Mapping[str, type[ClusterError]]] = {
    each.__name__: each
    for each in (InternalError, InvalidKey, InvalidValue, Overloaded, Timeout, Unavailable)
}


class OtherNode(Unavailable):
    """An address leads to a different node than expected."""


async def ask_node(
    address: str,
    topic: str,
    arguments: Mapping[str, str | int],
    timeout_s: float,
    environment: Environment | None = None,
    trust: Trust | None = None,
    token: Token = None,
    node_id: str = "",
    accepts: Callable[[Welcome], bool] = lambda _: True,
    streams: StreamTransport | None = None,
) -> Any:
    """Send a control request to the node at `address`, with TLS if `trust` is given.

    `token`, if given, identifies the client. `node_id`, if given, is the node that must answer, for
    an address that may lead to several. `accepts` checks that the node belongs to the right
    cluster. `streams` replaces TCP as the transport.

    Raises:
        OtherNode: the address leads to another node. The request was not sent.
        Unavailable: the node is unreachable or refused the connection.
        Unauthorized: the node does not accept the token, or checks none.
        Forbidden: the client lacks the permission.
        Timeout: the node did not answer in time. It has a `__cause__` if the request was not sent.
        InvalidValue: the node refused the request. Other refusals raise their own errors.
    """
    if address == UNKNOWN_ADDRESS:
        raise Unavailable(
            "its address is unknown: no --seed has resolved to it since the nodes moved"
        )
    world = environment or RealEnvironment(None, WebSocketTransport(trust=trust, streams=streams))
    deadline = trio.current_time() + timeout_s
    token_sent = trio.Event()
    found = None
    try:
        with trio.fail_at(deadline):
            async with world.transport.dial(address, timeout_s=timeout_s) as connection:
                session = world.random("control").getrandbits(SESSION_BITS)
                codec = Codec()
                credential = ClientAccess(token=token).credential(world.entropy)
                hello = client_hello(session)
                found = await dial_handshake(
                    connection, hello, codec, timeout_s, credential, token_sent.set
                )
                if node_id not in ("", found.node_id):
                    raise OtherNode(f"{address} leads to {found.node_id}, not to {node_id}")
                if not accepts(found):
                    raise OtherNode(f"{address} leads to {found.node_id} of another cluster")
                request = ControlRequest(REQUEST_ID, deadline, topic, dict(arguments))
                now = trio.current_time()
                await connection.send(codec.encode(_NO_HEADER, [request], now))
                return _checked(await _answer(connection, codec))
    except Unauthorized:
        raise
    except (ConnectionLost, HandshakeRefused) as error:
        raise Unavailable(str(error)) from error
    except trio.TooSlowError as error:
        way = "" if streams is None else f" by {type(streams).__name__}"
        why = f": {TOKEN_UNCHECKED}" if token_sent.is_set() and found is None else ""
        cause = error if found is None else None
        raise Timeout(f"{address}{way} did not answer within {timeout_s:g} s{why}") from cause


def is_stranger(found: Welcome, cluster_ids: Sequence[int]) -> bool:
    """Return whether a node serves a different cluster from the one with these ids.

    A node without a ring is not a stranger: it may be a member that can explain why it is waiting.
    """
    return found.ring is not None and are_strangers(found.roots, cluster_ids)


class _RelayRace:
    """Dials a member, and looks for a relay if that fails or is slow.

    A request may have side effects, so it must not be sent twice. It is sent directly only if no
    relay has been found, and no relay is chosen after it was sent.
    """

    def __init__(self, find_relay: Callable[[], Awaitable[str | None]]) -> None:
        self.relay: str | None = None
        self._find_relay: Final = find_relay
        self._direct: Final = trio.CancelScope()
        self._search: Final = trio.CancelScope()
        self._has_failed: Final = trio.Event()
        self._has_searched: Final = trio.Event()

    async def run(
        self, ask: Callable[..., Awaitable[Any]], accepts: Callable[[Welcome], bool]
    ) -> Any:
        """Return the direct answer or raise its error, unless `relay` gets set."""

        def accepts_first(found: Welcome) -> bool:
            if self.relay is not None or not accepts(found):
                return False
            self._search.cancel()
            return True

        async with plain_nursery() as nursery:
            nursery.start_soon(self._look_for_relay)
            with self._direct:
                try:
                    return await ask(accepts=accepts_first)
                except Unavailable:
                    self._has_failed.set()
                    await self._has_searched.wait()
                    if self.relay is None:
                        raise
        return None

    async def _look_for_relay(self) -> None:
        with self._search:
            with trio.move_on_after(RELAY_AFTER_S):
                await self._has_failed.wait()
            relay = await self._find_relay()
            if relay is not None and not self._search.cancel_called:
                self.relay = relay
                self._direct.cancel()
        self._has_searched.set()


class TargetsAsker:
    """Queries the nodes that a user has named (the targets), and other members of their clusters.

    If a member is unreachable at its own address, for example from behind a tunnel or a load
    balancer, a target relays the requests to it.
    """

    def __init__(
        self,
        targets: Sequence[str],
        environment: Environment | None = None,
        trust: Trust | None = None,
        token: Token = None,
        streams: StreamTransport | None = None,
    ) -> None:
        self._targets: Final = targets
        self._ask: Final = partial(
            ask_node, environment=environment, trust=trust, token=token, streams=streams
        )
        self._answered: Final[dict[str, Welcome]] = {}
        """The latest `Welcome` from each target."""
        self._relays: Final[dict[str, str]] = {}
        """Maps each member to the target that relayed its last request."""

    async def __call__(
        self,
        address: str,
        topic: str,
        arguments: Mapping[str, str | int],
        timeout_s: float,
        *,
        node_id: str = "",
    ) -> Any:
        """Send a control request; see `ask_node`."""
        relay = self._relays.get(node_id)
        if relay is None:
            ask = partial(self._ask, address, topic, arguments, timeout_s, node_id=node_id)
            if not node_id or not self._answered:
                return await ask(accepts=partial(self._accepts, address))
            race = _RelayRace(partial(self._find_relay, node_id, timeout_s))
            body = await race.run(ask, partial(self._accepts, address))
            if race.relay is None:
                return body
            relay = self._relays[node_id] = race.relay
        try:
            return await self._ask(relay, topic, {"member": node_id, **arguments}, timeout_s)
        except (Unavailable, Timeout) as error:
            if isinstance(error, Timeout) or error.__cause__:  # the relay itself may have failed
                self._relays.pop(node_id, None)
            raise

    async def _find_relay(self, node_id: str, timeout_s: float) -> str | None:
        """Return a target that can relay requests to a member, or None."""
        with trio.move_on_after(max(0.0, timeout_s - RELAY_AFTER_S)):
            for target in list(self._answered)[:RELAYS_MAX]:
                with suppress(ClusterError):  # the caller reports why the member's address failed
                    await self._ask(target, "status", {"member": node_id, "partial": 1}, timeout_s)
                    return target
        return None

    def _accepts(self, address: str, found: Welcome) -> bool:
        if address in self._targets:
            self._answered[address] = found
        return any(
            found.cluster == target.cluster and not is_stranger(found, target.roots)
            for target in self._answered.values()
        )


async def _answer(connection: Connection, codec: Codec) -> Any:
    while True:
        frame = codec.decode(await connection.receive(), trio.current_time())
        for message in frame.messages:
            if isinstance(message, ControlReply) and message.request_id == REQUEST_ID:
                return message.body
            if isinstance(message, Refused) and message.request_id == REQUEST_ID:
                pause_s = message.retry_after_ms / MS_PER_S
                raise error_for(message.code, message.message, pause_s, message.detail)
            if isinstance(message, ProtocolFailure):
                raise ProtocolError(f"{connection.remote}: {message.reason}")


def _checked(body: Any) -> Any:
    """Return an answer's body, or raise the error that it describes."""
    if isinstance(body, dict) and body.keys() == {"error", "message"}:
        kind = _ERRORS.get(str(body["error"]), InternalError)
        raise kind(str(body["message"]))
    return body
