"""Resolves credentials to identities, according to the current rules.

All entry points of a node share one resolver. A proven credential is kept as a `Claim`, which is
resolved again whenever the rules change. An identity that is removed from the rules therefore loses
its permissions immediately, even on open connections.
"""

import datetime as dt
import enum
from collections.abc import Callable, Sequence
from typing import Final

import attrs

from cluster.core.identity.identity import (
    ALL_SCOPES,
    UNRESTRICTED,
    DeniedError,
    ExpiredError,
    Identity,
)
from cluster.core.identity.proofs import (
    OptionalToken,
    Transcript,
    digest_of,
    hint_of,
    is_same,
    node_token,
    proof_of,
    uncovers,
)
from cluster.core.identity.rules import Rules, TokenRule, node_identities

NODE: Final = Identity("a node of this cluster", ALL_SCOPES)
"""The identity of nodes that send requests to each other as clients."""

VERIFIED_MAX: Final = 10_000
"""Maximum number of verifier-confirmed tokens to cache."""

NOT_KNOWN: Final = (
    "unknown token: it may be mistyped, replaced or for another cluster; ask the cluster "
    "administrator for a new one (hypercache token creates one)"
)
SAY_WHO: Final = (
    "authentication required: provide a token (connect(token=...) in Python, --token or "
    "HYPERCACHE_TOKEN for commands, or Authorization: Bearer over HTTP) or a client certificate"
)
SHOW_MEMBERSHIP: Final = (
    "this cluster accepts only nodes that know its secret: start yours with an --auth-file whose "
    "[peer] secret_file matches that of the other nodes"
)
WRONG_MEMBERSHIP: Final = (
    "the cluster does not accept this node's secret: [peer] secret_file must contain a secret "
    "that the other nodes also have"
)
_LONG_AGO_MS: Final = 1
_NO_EXPIRY: Final = 0
"""The expiry time of an identity that is valid until the rules change."""


class Shown(enum.Enum):
    """The kinds of credentials."""

    NOTHING = enum.auto()
    TOKEN = enum.auto()
    CERTIFICATE = enum.auto()
    SECRET = enum.auto()
    MEMBERSHIP = enum.auto()
    """A node that offers no proof. Valid only while the rules accept such nodes."""


@attrs.frozen
class Claim:
    """A credential that a client or node has presented and proven.

    Attributes:
        kind: the kind of credential.
        digest: the token's hash, or the key derived from the node's secret.
        names: the names in the certificate.
    """

    kind: Shown
    digest: bytes = attrs.field(default=b"", repr=False)
    names: tuple[str, ...] = ()


ANONYMOUS: Final = Claim(Shown.NOTHING)


class IdentityResolver:
    """Resolves claims to identities.

    Attributes:
        rules: the current rules; None if access control is off and all requests are allowed.
        version: incremented when the rules are replaced, or `ask_again` expires verified tokens.
        on_change: callbacks to run whenever `version` changes.
    """

    def __init__(self, rules: Rules | None = None) -> None:
        self.rules = rules
        self.version = 0
        self.on_change: Final[list[Callable[[], None]]] = []
        self._nodes: dict[bytes, TokenRule] = {}
        self._verified: dict[bytes, TokenRule] = {}
        if rules is not None:
            self.put_in_force(rules)

    @property
    def is_open(self) -> bool:
        """Whether access control is off."""
        return self.rules is None

    def put_in_force(self, rules: Rules) -> None:
        """Replace the rules."""
        if self.rules is None or rules.verifier != self.rules.verifier:
            self._verified = {}
        self.rules = rules
        self._nodes = node_identities(rules.keys, NODE)
        self._changed()

    def _changed(self) -> None:
        self.version += 1
        for each in self.on_change:
            each()

    def own_token(self) -> str | None:
        """Return this node's token for client requests to other nodes; None if it needs none."""
        if self.rules is None:
            return None
        token = node_token(self.rules.keys[0])
        return OptionalToken(token) if self.rules.admits_old_peers else token

    def keys(self) -> tuple[bytes, ...]:
        """Return the keys derived from the peer secrets. This node uses the first one."""
        return () if self.rules is None else self.rules.keys

    def admits_old_peers(self) -> bool:
        """Return whether nodes without a secret are accepted."""
        return self.rules is None or self.rules.admits_old_peers

    def accepts_anonymous(self) -> bool:
        """Return whether anonymous requests are accepted."""
        return self.rules is None or self.rules.anonymous is not None

    def shows_all_keys(self) -> bool:
        """Return whether no identity can be limited to some keys."""
        if (rules := self.rules) is None:
            return True
        tokens = (each.identity for each in rules.tokens.values())
        identities = (*tokens, *rules.certificates.values(), rules.anonymous)
        return rules.verifier is None and not any(x and x.key_prefixes for x in identities)

    def leniency(self) -> Sequence[str]:
        """Return a warning for each kind of access that permissive mode still allows."""
        rules = self.rules
        found = []
        if rules is not None and rules.admits_old_peers:
            found.append(
                "nodes without the secret are still accepted: remove required = false under "
                "[peer] once all of them have an --auth-file"
            )
        if rules is not None and rules.anonymous is not None and rules.anonymous.is_unrestricted:
            found.append(
                "anonymous clients still have full access: remove [anonymous] once all clients "
                "authenticate"
            )
        return found

    # ------------------------------------------------------------------ proofs

    def token_claim(self, token: str) -> Claim:
        """Return the claim of a client that has sent its token in the clear."""
        return Claim(Shown.TOKEN, digest_of(token))

    def covered_claim(self, hint: bytes, shown: bytes, transcript: Transcript) -> Claim:
        """Return the claim of a client that has sent a masked token.

        Raises:
            DeniedError: the token is not known.
        """
        rule = self._token_rule(hint)
        if rule is None or not uncovers(shown, rule.digest, transcript):
            raise DeniedError(NOT_KNOWN)
        return Claim(Shown.TOKEN, rule.digest)

    def secret_claim(self, proof: bytes, transcript: Transcript) -> Claim:
        """Return the claim of a node that has proven that it knows a peer secret.

        Raises:
            DeniedError: the secret is not accepted.
        """
        found = [key for key in self.keys() if is_same(proof_of(key, transcript), proof)]
        if not found:
            raise DeniedError(WRONG_MEMBERSHIP)
        return Claim(Shown.SECRET, found[0])

    def remember_verified(self, claim: Claim, identity: Identity, until_ms: int) -> None:
        """Cache the identity that the verifier returned for a token, until `until_ms`."""
        self.forget_verified(claim)
        self._verified[hint_of(claim.digest)] = TokenRule(claim.digest, identity, until_ms)
        if len(self._verified) > VERIFIED_MAX:
            del self._verified[next(iter(self._verified))]

    def forget_verified(self, claim: Claim) -> None:
        """Forget a token that the verifier has rejected."""
        self._verified.pop(hint_of(claim.digest), None)

    def is_verified(self, claim: Claim) -> bool:
        """Return whether the verifier accepted this token when it was last asked."""
        return hint_of(claim.digest) in self._verified

    def ask_again(self) -> None:
        """Expire all verified tokens, so that the verifier can reject any that were revoked."""
        if self._verified:
            for hint, rule in self._verified.items():
                self._verified[hint] = attrs.evolve(rule, expires_ms=_LONG_AGO_MS)
            self._changed()

    # ------------------------------------------------------------------ identification

    def identify(self, claim: Claim, wall_ms: int) -> tuple[Identity, int]:
        """Return a claim's identity and expiry time. An expiry of 0 means until the rules change.

        Args:
            claim: the proven credential.
            wall_ms: this node's wall clock.

        Raises:
            DeniedError: the claim has no identity, or has expired.
        """
        rules = self.rules
        if rules is None:
            return UNRESTRICTED, _NO_EXPIRY
        if claim.kind is Shown.TOKEN:
            return self._of_token(claim.digest, wall_ms)
        if claim.kind is Shown.SECRET:
            if not any(is_same(key, claim.digest) for key in rules.keys):
                raise DeniedError(WRONG_MEMBERSHIP)
            return NODE, _NO_EXPIRY
        if claim.kind is Shown.MEMBERSHIP:
            if not rules.admits_old_peers:
                raise DeniedError(SHOW_MEMBERSHIP)
            return NODE, _NO_EXPIRY
        for name, identity in rules.certificates.items():
            if name in claim.names:
                return identity, _NO_EXPIRY
        if rules.anonymous is None:
            unknown_names = "the names in this client certificate match no identity; "
            raise DeniedError(unknown_names + SAY_WHO if claim.names else SAY_WHO)
        return rules.anonymous, _NO_EXPIRY

    def knows(self, claim: Claim, wall_ms: int) -> bool:
        """Return whether the claim currently resolves to an identity."""
        try:
            self.identify(claim, wall_ms)
        except DeniedError:
            return False
        return True

    def _of_token(self, digest: bytes, wall_ms: int) -> tuple[Identity, int]:
        rule = self._token_rule(hint_of(digest))
        if rule is None or not is_same(rule.digest, digest):
            raise DeniedError(NOT_KNOWN)
        if rule.expires_ms and wall_ms >= rule.expires_ms:
            if rule is self._verified.get(hint_of(digest)):
                raise ExpiredError(
                    f"the verification of this token of {rule.identity.name} has expired: "
                    "reconnect to verify it again"
                )
            raise ExpiredError(
                f"this token of {rule.identity.name} has expired: it was valid until "
                f"{_moment(rule.expires_ms)}, and the clock of this node reads "
                f"{_moment(wall_ms)}; ask the cluster administrator for a new one"
            )
        return rule.identity, rule.expires_ms

    def _token_rule(self, hint: bytes) -> TokenRule | None:
        known = {} if self.rules is None else self.rules.tokens
        return known.get(hint) or self._nodes.get(hint) or self._verified.get(hint)


def _moment(wall_ms: int) -> str:
    moment = dt.datetime.fromtimestamp(wall_ms // 1000, dt.UTC)
    return f"{moment:%Y-%m-%d %H:%M:%S} UTC"
