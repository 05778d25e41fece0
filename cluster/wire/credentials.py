"""The dialler's credentials in the handshake, and how it verifies the node that answers.

A client proves that it has its token without sending it, because any program could take over the
port of a stopped node and collect tokens. Nodes cannot check this proof for a token issued by an
identity provider, since they do not know its hash. The client therefore sends such a token
directly, either over TLS or to a node on the same machine. Without TLS, the token must be
recognisable as a provider's: it must be a JSON Web Token or have the `Bearer` prefix, as in HTTP.
"""

import json
from base64 import urlsafe_b64decode
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol, TypeAlias

from cluster.core.identity.proofs import (
    TOKEN_CHARS_MAX,
    OptionalToken,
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
BYTE_ORDER_MARK: Final = "\ufeff"
"""Precedes a token that `Path.read_text` has read from a file with such a mark."""
JWT_DOTS: Final = (2, 4)
"""The number of dots in a signed and in an encrypted JSON Web Token (RFC 7515 and 7516)."""

Token: TypeAlias = str | Callable[[], str | None] | None
ShownProof: TypeAlias = tuple[Proof, Sequence[bytes]]
"""A proof and a list of keys. Unless the list is empty, the node must prove that it knows one."""


class Credential(Protocol):
    """Proves the identity of the client or node that opens a connection."""

    def nonce(self) -> bytes:
        """Create a nonce for one connection."""

    def prove(self, transcript: Transcript, challenge: Challenge, remote: str) -> ShownProof:
        """Answer the challenge from the node at the address `remote`.

        Raises:
            HandshakeRefused: there is no valid answer; the message says why.
        """

    def objection(self, welcome: Welcome) -> str:
        """Return the reason to refuse a node that sent no challenge, or "" to accept it."""


class TokenCredential:
    """A client's credential, with an optional token.

    Args:
        new_nonce: creates unpredictable nonces.
        token: the token, a function that returns it for each new connection, or None for an
            anonymous client.
        is_encrypted: whether connections are encrypted and certificates authenticate the nodes. If
            so, the client sends the token directly to a node that needs it for its token verifier,
            unless nodes know the token by its hash (`is_known_by_hash`).
        is_mutual: whether a token is required, and is never sent without TLS. Any program that was
            sent the token could pass the proof that it is a node.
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
        """Answer the challenge from the node at `remote` with this client's token."""
        given = self._current_token()
        if given is None:
            return NO_PROOF, ()
        given = given.removeprefix(BYTE_ORDER_MARK)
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
        """Return the reason to refuse a node that sent no challenge, or "" to accept it."""
        given = self._current_token()
        if given is None or isinstance(given, OptionalToken):
            return ""
        return unchecked_token(f"node {welcome.node_id}")

    def _current_token(self) -> str | None:
        """Return the token for a new connection, or raise `HandshakeRefused`."""
        given = self._token
        if callable(given):
            try:
                given = given()
                if given is not None:
                    check_given(given)
            except (Exception, SystemExit) as error:  # noqa: BLE001 - the code of others; its text may hold the token
                why = error if isinstance(error, ConfigError) else type(error).__name__
                raise HandshakeRefused(f"the function that gives the token failed: {why}") from None
        if given is None and self._is_mutual:
            raise HandshakeRefused("mutual_auth: there is no token that the node could know")
        return given


class NodeCredential:
    """A node's credential, based on the secret that all nodes of the cluster share.

    Args:
        new_nonce: creates unpredictable nonces.
        keys: returns the keys derived from the currently accepted secrets. Proofs use the first.
        admits_old_peers: returns whether nodes without a secret are accepted, as they are while a
            cluster migrates to identities.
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
        """Answer a node's challenge with a proof of the cluster secret."""
        del challenge, remote
        keys = self._keys()
        return Proof(answer=proof_of(keys[0], transcript)), keys

    def objection(self, welcome: Welcome) -> str:
        """Return the reason to refuse a node that sent no challenge, or "" to accept it."""
        if self._admits_old_peers():
            return ""
        return (
            f"node {welcome.node_id} did not ask for the secret of this cluster, so it has none: "
            "start it with the --auth-file of the others"
        )


def unchecked_token(node: str) -> str:
    """Return the error message for a client that has a token, if its node has no identities."""
    return (
        f"this client has a token, but {node} checks none, so anyone can access its data: start "
        "the node with --auth-file, or remove the token from the client"
    )


def check_given(given: Any) -> None:
    """Validate a client's token with `check_token`, ignoring a `Bearer` prefix."""
    if isinstance(given, str):
        given = given.removeprefix(BYTE_ORDER_MARK).removeprefix(BEARER)
    check_token(given)


def check_token(token: Any) -> None:
    """Validate a token. The error message never includes it.

    Raises:
        ConfigError: the token is invalid.
    """
    if type(token) is not str or not 0 < len(token) <= TOKEN_CHARS_MAX:
        raise ConfigError(f"a token must be a string of 1 to {TOKEN_CHARS_MAX} characters")
    if not token.isprintable() or " " in token:
        raise ConfigError("a token must not contain spaces or line breaks: strip it after reading")


def transcript_of(hello: Hello, challenge: Challenge) -> Transcript:
    """Return the handshake data that a proof covers."""
    caller = (hello.cluster, hello.id, hello.address)
    return Transcript(hello.role, caller, hello.boot, (hello.nonce, challenge.nonce))


def is_sealed(welcome: Welcome, transcript: Transcript, keys: Sequence[bytes]) -> bool:
    """Whether the node that sent this `Welcome` knows one of these keys."""
    seals = [seal_of(key, transcript, welcome.node_id, welcome.boot) for key in keys]
    return any(is_same(each, welcome.seal) for each in seals)


def _is_of_provider(given: str) -> bool:
    """Whether a token is from an identity provider: it is a JWT or has the `Bearer` prefix."""
    if given.startswith(BEARER):
        return True
    header, *rest = given.split(".")
    if len(rest) not in JWT_DOTS:
        return False
    try:
        found = json.loads(urlsafe_b64decode(header + "=" * (-len(header) % 4)))
    except ValueError, RecursionError:
        return False
    return isinstance(found, dict) and "alg" in found


def _is_local(remote: str) -> bool:
    from cluster.parsing.values import is_local  # noqa: PLC0415 - few clients get here

    return is_local(remote)
