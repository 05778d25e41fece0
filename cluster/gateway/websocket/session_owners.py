"""Prevents a client from resuming the session of another client with more permissions.

A client reconnects with its session id to learn the outcomes of its writes. But anyone who can
eavesdrop on a connection without TLS knows that id too.

The same client may reconnect with another identity because its token was replaced. It may resume
the session because it has the session secret, which it sent encrypted when the session began.
Clients that use a certificate have no such secret. They may resume a session in two cases: if they
may read and write at least as much as its former identity, so that they learn nothing new,
or if the former identity is no longer valid.
"""

from typing import Final

import attrs

from cluster.core.identity.proofs import is_same
from cluster.core.replicator.requests.reply_cache import IDLE_S
from cluster.errors import Unauthorized
from cluster.gateway.access.access_control import Principal

REMEMBERED_S: Final = 2 * IDLE_S
"""How long a closed session is remembered: longer than the reply cache keeps its outcomes."""
GONE_MAX: Final = 20_000
"""Maximum number of closed sessions remembered. The oldest is forgotten first."""


@attrs.define
class _Session:
    owner: Principal | None
    """The principal whose secret allows resuming, or None for an anonymous session."""
    latest: Principal | None
    """The most recent principal: the owner, or the same client with a less privileged token."""
    connections: int = 0
    was_resumed: bool = False
    """Whether a client has reconnected to this session."""
    gone_at: float = 0.0


class SessionOwners:
    """Session ownership on a node with access control. Times are seconds on any clock."""

    def __init__(self) -> None:
        self._open: Final[dict[int, _Session]] = {}
        self._gone: Final[dict[int, _Session]] = {}  # in order of closing

    def come(self, session_id: int, who: Principal | None, now: float) -> bool:
        """Begin or resume a session; returns False if it belongs to another client.

        Args:
            session_id: id of the session.
            who: the principal; None if it has shown no credentials.
            now: the current time.
        """
        self._forget(now)
        session = self._open.get(session_id) or self._gone.get(session_id)
        if session is None:
            session = _Session(who, who)
        else:
            session.was_resumed = True
        if _may_resume(session.owner, who) and _may_resume(session.latest, who):
            session.owner = who
        elif not _has_secret(session.owner, who):
            return False
        session.latest = who
        self._gone.pop(session_id, None)
        session.connections += 1
        self._open[session_id] = session
        return True

    def was_resumed(self, session_id: int) -> bool:
        """Whether an open session may have had another connection before."""
        return self._open[session_id].was_resumed

    def leave(self, session_id: int, now: float) -> None:
        """Record that one of the session's connections has ended."""
        session = self._open[session_id]
        session.connections -= 1
        if not session.connections:
            session.gone_at = now
            self._gone[session_id] = self._open.pop(session_id)
        self._forget(now)

    def _forget(self, now: float) -> None:
        while self._gone:
            first, oldest = next(iter(self._gone.items()))
            if len(self._gone) <= GONE_MAX and oldest.gone_at + REMEMBERED_S > now:
                break
            del self._gone[first]

    def __len__(self) -> int:
        return len(self._open) + len(self._gone)


def _has_secret(owner: Principal | None, who: Principal | None) -> bool:
    """Whether `who` has the owner's session secret, and so is the same client."""
    if owner is None or who is None or not owner.session_secret:
        return False
    return is_same(owner.session_secret, who.session_secret)


def _may_resume(owner: Principal | None, who: Principal | None) -> bool:
    """Whether `who` may take over the session of `owner` without its secret."""
    if owner is None or owner is who:
        return True
    try:
        former = owner.identity
    except Unauthorized:  # removed from the rules, or expired
        return True
    if who is None:
        return False
    return who.identity.name == former.name or who.identity.covers(former)
