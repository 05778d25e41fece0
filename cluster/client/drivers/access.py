"""The TLS, identity and routing arguments of `connect`, shared by all drivers."""

import os
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import attrs

from cluster.errors import ConfigError
from cluster.wire.handshake import NONCE_BYTES, Unnamed

if TYPE_CHECKING:
    import ssl

    from cluster.net.tls.trust import Trust
    from cluster.wire.credentials import Credential, Token


def _trust_in(tls: "str | os.PathLike[str] | ssl.SSLContext | None") -> "Trust | None":
    if tls is None:
        return None
    from cluster.net.tls.trust import ClientTrust  # noqa: PLC0415 - most clients do without

    return ClientTrust(tls)


@attrs.frozen(kw_only=True)
class ClientAccess:
    """How a client encrypts its connections, identifies itself and reaches owners.

    Attributes:
        tls: encrypts connections and verifies node certificates. It is built from a CA file or an
            `ssl.SSLContext`. If None, connections are not encrypted.
        token: the client's token, or a function that returns it for each connection. If None, the
            client sends no token.
        mutual_auth: whether a token is required, and is never sent without TLS.
        direct: whether the client uses the direct path; see `ClientCore`.
    """

    tls: "Trust | None" = attrs.field(default=None, converter=_trust_in)
    token: "Token" = attrs.field(default=None, repr=False)
    mutual_auth: bool = False
    direct: bool | None = False

    def __attrs_post_init__(self) -> None:
        """Validate the token without revealing it in error messages."""
        if self.token is not None and not callable(self.token):
            from cluster.wire.credentials import check_given  # noqa: PLC0415 - as below

            check_given(self.token)
        if self.mutual_auth and self.token is None:
            raise ConfigError(
                "mutual_auth: needs a token, which the nodes must prove that they know"
            )

    @property
    def is_opaque(self) -> bool:
        """Whether the identity may come from a token function or an `SSLContext` certificate."""
        return callable(self.token) or getattr(self.tls, "is_context", False)

    def credential(self, entropy: Callable[[int], bytes]) -> "Credential":
        """Return the client's proof of identity; `entropy` returns unpredictable bytes."""
        new_nonce = partial(entropy, NONCE_BYTES)
        if self.token is None:
            return Unnamed(new_nonce)
        from cluster.wire.credentials import TokenCredential  # noqa: PLC0415 - others do without

        return TokenCredential(
            new_nonce,
            self.token,
            is_encrypted=self.tls is not None,
            is_mutual=self.mutual_auth,
        )
