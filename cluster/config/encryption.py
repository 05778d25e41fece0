"""Options for TLS: this node's certificate, and the certificates that it requires."""

from typing import ClassVar

import attrs

from cluster.errors import ConfigError
from cluster.parsing.option_table import option
from cluster.parsing.values import one_of, path


@attrs.frozen(kw_only=True, slots=False)
class EncryptionOptions:
    """One certificate for all ports, and for the connections to other nodes."""

    TITLE: ClassVar[str] = "Encryption"

    tls_cert: str | None = option(
        "tls-cert",
        path,
        "FILE",
        None,
        "this node's certificate; enables TLS on all ports",
        protects=True,
    )
    """A PEM file that includes any intermediate certificates. Peer connections are also
    encrypted."""

    tls_key: str | None = option(
        "tls-key",
        path,
        "FILE",
        None,
        "private key",
        unset="read from --tls-cert",
        protects=True,
    )

    tls_ca: str | None = option(
        "tls-ca",
        path,
        "FILE",
        None,
        "CA certificates for verifying nodes and clients",
        unset="the system CAs",
        protects=True,
    )
    """A PEM file. Include both CAs during a rotation."""

    tls_client_auth: str = option(
        "tls-client-auth",
        one_of("none", "optional", "required"),
        "WHEN",
        "none",
        "client certificate policy for all ports: none, optional or required",
        protects=True,
    )
    """Nodes always present certificates to each other, regardless of this setting."""

    tls_mode: str = option(
        "tls-mode",
        one_of("require", "prefer"),
        "MODE",
        "require",
        "TLS policy: require, or prefer while migrating a cluster to TLS",
    )
    """With `prefer`, all ports also accept plaintext, and peer connections fall back to it. A
    network attacker can then read and modify data, so use it only during a migration."""

    @property
    def requires_tls(self) -> bool:
        """Whether all ports refuse connections without TLS."""
        return self.tls_cert is not None and self.tls_mode == "require"

    @property
    def requires_certificates(self) -> bool:
        """Whether all ports refuse callers without a certificate."""
        return self.requires_tls and self.tls_client_auth == "required"

    def plaintext_warning(self) -> str:
        """A warning if this node has TLS, but also accepts connections without; empty otherwise."""
        if self.tls_mode == "require":
            return ""
        return (
            "connections without TLS are still accepted and can be read in transit: start this "
            "node without --tls-mode prefer once all others, and all clients, use TLS"
        )

    def check_encryption(self) -> None:
        """Check the relations between these options.

        Raises:
            ConfigError: one line that names both options.
        """
        given = {"--tls-key": self.tls_key, "--tls-ca": self.tls_ca}
        if self.tls_client_auth != "none":
            given["--tls-client-auth"] = self.tls_client_auth
        if self.tls_mode != "require":
            given["--tls-mode"] = self.tls_mode
        first_given = next((name for name, value in given.items() if value), "")
        if first_given and not self.tls_cert:
            raise ConfigError(f"{first_given}: needs --tls-cert, the certificate of this node")
        if self.tls_client_auth != "none" and not self.tls_ca:
            raise ConfigError(
                "--tls-client-auth: needs --tls-ca, the authorities that sign the certificates of "
                "clients and nodes"
            )
