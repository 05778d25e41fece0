"""The rules that define permissions; `gateway.access.identity_rules` reads them from a file."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from cluster.core.identity.identity import Identity
from cluster.core.identity.proofs import digest_of, hint_of, node_token
from cluster.core.types import CoreError

FILE_BYTES_MAX: Final = 8 * 1024 * 1024
SECRETS_MAX: Final = 8
SECRET_CHARS_MIN: Final = 32
"""Minimum secret length. A short, human-chosen secret could be guessed from captured traffic."""


class RulesError(CoreError):
    """Raised for an invalid rules file. The message says where the problem is."""


@attrs.frozen
class TokenRule:
    """The rule for one token, which is stored only as a hash.

    Attributes:
        digest: the token's hash.
        identity: the identity that the token grants.
        expires_ms: the expiry in milliseconds since the epoch; 0 if it never expires.
    """

    digest: bytes = attrs.field(repr=False)
    identity: Identity
    expires_ms: int = 0


@attrs.frozen
class VerifierRule:
    """The verifier to ask about tokens that are not in the file.

    Attributes:
        place: its import path, as `module:Class`.
        options: its constructor arguments.
    """

    place: str
    options: Mapping[str, Any] = attrs.field(factory=dict, repr=False)


@attrs.frozen(kw_only=True)
class Rules:
    """The contents of a rules file.

    Attributes:
        tokens: the token rules, keyed by `hint_of` the token's hash.
        certificates: identities, keyed by the name in a client certificate.
        keys: the keys derived from the peer secrets. A node uses the first and accepts all.
        anonymous: the identity of anonymous requests; None if they are refused.
        admits_old_peers: whether to accept nodes without the secret, during a migration.
        verifier: the verifier to ask about other tokens; None if there is none.
        secret_file: the path of the file that holds the peer secrets.
    """

    tokens: Mapping[bytes, TokenRule] = attrs.field(factory=dict)
    certificates: Mapping[str, Identity] = attrs.field(factory=dict)
    keys: tuple[bytes, ...] = attrs.field(default=(), repr=False)
    anonymous: Identity | None = None
    admits_old_peers: bool = False
    verifier: VerifierRule | None = None
    secret_file: str = ""


def parse_secrets(text: str) -> Sequence[str]:
    """Parse a file with one secret per line. The first secret is the one to use.

    Raises:
        RulesError: there are no secrets or too many, or one is too short.
    """
    lines = [line.strip() for line in text.splitlines()]
    secrets = [line for line in lines if line and not line.startswith("#")]
    if not 1 <= len(secrets) <= SECRETS_MAX:
        raise RulesError(
            f"[peer] secret_file: holds {len(secrets)} secrets; 1 to {SECRETS_MAX} are allowed, "
            "one per line"
        )
    if min(map(len, secrets)) < SECRET_CHARS_MIN:
        raise RulesError(
            f"[peer] secret_file: a secret is shorter than {SECRET_CHARS_MIN} characters and "
            "could be guessed; generate one with: openssl rand -hex 32"
        )
    return secrets


def node_identities(keys: Sequence[bytes], identity: Identity) -> dict[bytes, TokenRule]:
    """Return the rules for the tokens that nodes use as clients, keyed by hint."""
    rules = [TokenRule(digest_of(node_token(key)), identity) for key in keys]
    return {hint_of(each.digest): each for each in rules}
