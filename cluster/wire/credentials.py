"""Credentials of the dialling side in the handshake, and its checks of the node that answers.

A client proves that it has its token, without sending it: any program can take the port of a node
that is down, and ask clients for their tokens. Nodes cannot check this proof for a token of an
identity provider, since they do not know its hash. The client sends them such a token itself: over
TLS, or without TLS to a node on the same machine. In the second case the token must be recognisable
as one of a provider: it is a JSON Web Token, or has the prefix `Bearer`, as in HTTP.
"""

import json
from base64 import urlsafe_b64decode
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol, TypeAlias

from cluster.core.identity.proofs import (
    TOKEN_CHARS_MAX,
    Transcript,
    covered,
    digest_of,
    hint_of,
    is_known_by_hash,
    is_same,
    proof_of,
    seal_of,
    session_covered,
)
from cluster.errors import ConfigError, HandshakeRefused
from cluster.wire.handshake import Challenge, Hello, Proof, Welcome

NO_PROOF: Final = Proof()
BEARER: Final = "Bearer "
"""Prefix of a token that may be sent to a node on the same machine."""
JWT_DOTS: Final = (2, 4)
"""Dots in a JSON Web Token: signed, or encrypted (RFC 7515 and 7516)."""

Token: TypeAlias = str | Callable[[], str | None] | None
ShownProof: TypeAlias = tuple[Proof, Sequence[bytes]]
"""A proof, and the keys of which the node has to know one; if there are none, it need not."""


class Credential(Protocol):
    """Proves the identity of a client or node that dials."""

    def nonce(self) -> bytes:
        """Create a nonce for one connection."""

    def prove(self, transcript: Transcript, challenge: Challenge, remote: str) -> ShownProof:
        """Answer the challenge of a node at the address `remote`.

        Raises:
            HandshakeRefused: there is no valid answer; the message says why.
        """

    def objection(self, welcome: Welcome) -> str:
        """Why to refuse a node that has sent no challenge; empty to accept it."""


class TokenCredential:
    """The credential of a client: a token, or none.

    Args:
        new_nonce: creates unpredictable nonces.
        token: proves the client's identity; a function is called for each connection. None stands
            for an anonymous client.
        is_encrypted: whether no one else can read the connections, and certificates prove who the
            nodes are. Then the client may send any token itself to a node that needs it for its
            token verifier.
        is_mutual: whether nodes have to prove that they know the token, too. Any node that was sent
            the token can do so; with TLS, its certificate proves its identity.
    """

    def __init__(
        self,
        new_nonce: Callable[[], bytes],
        token: Token = None,
        *,
        is_encrypted: bool = False,
        is_mutual: bool = False,
    ) -> None:
        self.nonce: Final = new_nonce
        self._token = token
        self._session_secret = b""
        self._is_encrypted = is_encrypted
        self._is_mutual = is_mutual

    def prove(self, transcript: Transcript, challenge: Challenge, remote: str) -> ShownProof:
        """Answer the challenge of the node at `remote` with this client's token."""
        given = self._token
        if callable(given):
            try:
                given = given()
                if given is not None:
                    check_given(given)
            except (Exception, SystemExit) as error:  # noqa: BLE001 - the code of others; its text may hold the token
                why = error if isinstance(error, ConfigError) else type(error).__name__
                raise HandshakeRefused(f"the function that gives the token failed: {why}") from None
        if given is None:
            if self._is_mutual:
                raise HandshakeRefused("mutual_auth: there is no token that the node could know")
            return NO_PROOF, ()
        token = given.removeprefix(BEARER)
        digest = digest_of(token)
        reveals_token = (
            challenge.wants_token
            and not is_known_by_hash(token)
            and (
                self._is_encrypted
                or (not self._is_mutual and _is_local(remote) and _is_of_provider(given))
            )
        )
        self._session_secret = self._session_secret or self.nonce()
        session = session_covered(self._session_secret, digest, transcript)
        plain_token = token if reveals_token else ""
        return Proof(hint_of(digest), covered(token, transcript), plain_token, session), (digest,)

    def objection(self, welcome: Welcome) -> str:
        """Why to refuse a node that has sent no challenge; see `Credential`.

        Such a node has no identities, like every node before they are introduced. It is accepted
        unless `is_mutual` is set.
        """
        if not self._is_mutual:
            return ""
        return (
            f"node {welcome.node_id} did not request authentication, so there is no proof that it "
            "belongs to the cluster that knows the token (mutual_auth)"
        )


class NodeCredential:
    """The credential of a node, which shares a secret with the others.

    Args:
        new_nonce: creates unpredictable nonces.
        keys: returns the keys made from the secrets that it accepts now; the first one is used for
            proofs.
        admits_old_peers: returns whether nodes without a secret are accepted, while a cluster
            changes to identities.
    """

    def __init__(
        self,
        new_nonce: Callable[[], bytes],
        keys: Callable[[], Sequence[bytes]],
        admits_old_peers: Callable[[], bool],
    ) -> None:
        self.nonce: Final = new_nonce
        self._keys = keys
        self._admits_old_peers = admits_old_peers

    def prove(self, transcript: Transcript, challenge: Challenge, remote: str) -> ShownProof:
        """Answer the challenge of a node with a proof of the cluster secret."""
        del challenge, remote
        keys = self._keys()
        return Proof(answer=proof_of(keys[0], transcript)), keys

    def objection(self, welcome: Welcome) -> str:
        """Why to refuse a node that has sent no challenge; empty to accept it."""
        if self._admits_old_peers():
            return ""
        return (
            f"node {welcome.node_id} did not ask for the secret of this cluster, so it has none: "
            "start it with the --auth-file of the others"
        )


def check_given(given: Any) -> None:
    """Refuse an invalid token of a client, which may have `Bearer` before it; see `check_token`."""
    check_token(given.removeprefix(BEARER) if isinstance(given, str) else given)


def check_token(token: Any) -> None:
    """Refuse an invalid token, without showing it.

    Raises:
        ConfigError: it is invalid.
    """
    if type(token) is not str or not 0 < len(token) <= TOKEN_CHARS_MAX:
        raise ConfigError(f"a token must be a string of 1 to {TOKEN_CHARS_MAX} characters")
    if not token.isprintable() or " " in token:
        raise ConfigError("a token must not contain spaces or line breaks: strip it after reading")


def transcript_of(hello: Hello, challenge: Challenge) -> Transcript:
    """Return what both sides sent before a proof. The proof covers it."""
    caller = (hello.cluster, hello.id, hello.address)
    return Transcript(hello.role, caller, hello.boot, (hello.nonce, challenge.nonce))


def is_sealed(welcome: Welcome, transcript: Transcript, keys: Sequence[bytes]) -> bool:
    """Whether the node that sent this `Welcome` knows one of these keys."""
    seals = [seal_of(key, transcript, welcome.node_id, welcome.boot) for key in keys]
    return any(is_same(each, welcome.seal) for each in seals)


def _is_of_provider(given: str) -> bool:
    """Whether a token is of an identity provider, by its form or by the word of its owner."""
    if given.startswith(BEARER):
        return True
    header, *rest = given.split(".")
    if len(rest) not in JWT_DOTS:
        return False
    try:
        found = json.loads(urlsafe_b64decode(header + "=" * (-len(header) % 4)))
    except (ValueError, RecursionError):
        return False
    return isinstance(found, dict) and "alg" in found


def _is_local(remote: str) -> bool:
    from cluster.parsing.values import is_local  # noqa: PLC0415 - few clients get here

    return is_local(remote)
