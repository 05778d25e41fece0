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
"""Shortest secret. A secret that a person made up could be guessed from what is sent on a
connection."""


class RulesError(CoreError):
    """Raised for a file that cannot be used; the message names the place in the file."""


@attrs.frozen
class TokenRule:
    """The rule for one token, which is stored as its hash.

    Attributes:
        digest: the hash.
        identity: the identity that the token stands for.
        expires_ms: when it expires, in milliseconds since the epoch; 0 if it never does.
    """

    digest: bytes = attrs.field(repr=False)
    identity: Identity
    expires_ms: int = 0


@attrs.frozen
class VerifierRule:
    """The verifier to ask about tokens that are not in the file.

    Attributes:
        place: where its class is, as `module:Class`.
        options: the arguments with which it is created.
    """

    place: str
    options: Mapping[str, Any] = attrs.field(factory=dict, repr=False)


@attrs.frozen(kw_only=True)
class Rules:
    """All rules of the file.

    Attributes:
        tokens: by the hint of the hash.
        certificates: identities by the name in a client's certificate.
        keys: derived from the secrets that the nodes share. A node uses the first one and accepts
            all.
        anonymous: the identity of anonymous requests; None if they are refused.
        admits_old_peers: whether nodes without the secret are accepted, while a cluster is being
            switched to secrets.
        verifier: the verifier to ask about other tokens; None if there is none.
        secret_file: path of the file with the secrets.
    """

    tokens: Mapping[bytes, TokenRule] = attrs.field(factory=dict)
    certificates: Mapping[str, Identity] = attrs.field(factory=dict)
    keys: tuple[bytes, ...] = attrs.field(default=(), repr=False)
    anonymous: Identity | None = None
    admits_old_peers: bool = False
    verifier: VerifierRule | None = None
    secret_file: str = ""


def parse_secrets(text: str) -> Sequence[str]:
    """Return the secrets of a file, which has one on each line; the first one is the one to use.

    Raises:
        RulesError: there is none, there are too many, or one is too short.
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
    """Return the rules for the tokens of nodes that send requests as clients, by hint."""
    rules = [TokenRule(digest_of(node_token(key)), identity) for key in keys]
    return {hint_of(each.digest): each for each in rules}
