"""Tracks the principal of each connection to the websocket port.

When the access rules change, connections whose identity is no longer valid are closed. A client
cannot take over another client's session; see `session_owners`.
"""

from collections.abc import Callable
from typing import Final

import trio

from cluster.core.identity.identity_resolver import Shown
from cluster.errors import Unauthorized
from cluster.gateway.access.access_control import AccessControl, Principal
from cluster.gateway.websocket.session_owners import SessionOwners
from cluster.net.close_codes import CLOSE_REFUSED
from cluster.net.handshake import Admit, Ask, Seal
from cluster.net.interface import Connection
from cluster.wire.handshake import ROLE_CLIENT, Hello, Reject

PEER_DISCONNECT_PAUSE_S: Final = 1.0
"""Pause between disconnecting peers whose secret is no longer valid. Each peer reconnects at once,
while the others stay connected.
"""


SESSION_TAKEN: Final = (
    "this session belongs to another identity with more permissions: to use an identity with fewer "
    "permissions than before, create a new client"
)
_NODES: Final = (Shown.SECRET, Shown.MEMBERSHIP)


class ConnectedPrincipals:
    """Maps connection numbers to principals.

    Args:
        access_control: authenticates connections.
        on_refused: called with the `Hello` of a refused client or node.
        part: disconnects a client, given its number and the reason. Returns False if its connection
            is not being read.
    """

    def __init__(
        self,
        access_control: AccessControl,
        on_refused: Callable[[Hello], None],
        part: Callable[[int, str], bool],
    ) -> None:
        self._access_control: Final = access_control
        self._on_refused: Final = on_refused
        self._disconnect_client: Final = part
        self._known: Final[dict[int, tuple[Principal, Connection]]] = {}
        self._owners: Final = SessionOwners()
        self._sessions: Final[dict[int, int]] = {}

    def __getitem__(self, number: int) -> Principal:
        """Return the principal of an accepted connection."""
        return self._known[number][0]

    def admitting(self, connection: Connection, number: int) -> Admit:
        """Return a function that authenticates the connecting side; see `accept_handshake`."""

        async def admit(hello: Hello, ask: Ask) -> Seal | Reject:
            names = connection.certificate_names
            found = await self._access_control.admit(names, connection.remote, hello, ask)
            if isinstance(found, Reject):
                self._on_refused(hello)
                return found
            principal, seal = found
            if hello.role == ROLE_CLIENT and not self._enter_session(principal, hello.boot, number):
                self._on_refused(hello)
                return Reject(SESSION_TAKEN)
            self._known[number] = principal, connection
            return seal

        return admit

    def _enter_session(self, principal: Principal, session_id: int, number: int) -> bool:
        """Begin or resume a session on this connection; returns False if it is another client's."""
        if self._access_control.authority.is_open:
            return True
        who = None if principal.claim.kind is Shown.NOTHING else principal
        if not self._owners.come(session_id, who, trio.current_time()):
            self._access_control.forbidden(principal, "resume the session of another identity")
            return False
        self._sessions[number] = session_id
        return True

    def may_get_older_answers(self, number: int) -> bool:
        """Whether a connection may receive replies to requests sent on an earlier connection."""
        session_id = self._sessions.get(number)
        return session_id is None or self._owners.was_resumed(session_id)

    def gone(self, number: int) -> None:
        """Remove a connection that has ended."""
        self._known.pop(number, None)
        session_id = self._sessions.pop(number, None)
        if session_id is not None:
            self._owners.leave(session_id, trio.current_time())

    async def follow_rules(self) -> None:
        """Apply changed rules to connected principals, until cancelled.

        Connections whose identity is no longer valid are ended; all others get their new limits.
        """
        authority = self._access_control.authority
        seen = authority.version
        while True:
            changed = trio.Event()
            authority.on_change.append(changed.set)
            try:
                if authority.version == seen:  # else they changed during the last pass
                    await changed.wait()
            finally:
                authority.on_change.remove(changed.set)
            seen = authority.version
            await self._apply_rules()

    async def _apply_rules(self) -> None:
        """Disconnect invalid clients concurrently, so none delays another, then peers in turn."""
        async with trio.open_nursery() as nursery:
            for is_node in (False, True):
                for number, (principal, connection) in list(self._known.items()):
                    if (principal.claim.kind in _NODES) is not is_node:
                        continue
                    try:
                        # Reading `identity` raises if the new rules no longer accept it.
                        quota = principal.identity.quota
                        self._access_control.usages.renew(principal.counts_as, quota)
                    except Unauthorized as error:
                        if not self._disconnect_client(number, str(error)):
                            nursery.start_soon(connection.aclose, str(error), CLOSE_REFUSED)
                        if is_node:
                            await trio.sleep(PEER_DISCONNECT_PAUSE_S)
