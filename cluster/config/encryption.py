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
        "certificate of this node; turns TLS on at all ports",
        protects=True,
    )
    """A PEM file, with the intermediate certificates up to the CA. Connections to other nodes are
    encrypted, too."""

    tls_key: str | None = option(
        "tls-key",
        path,
        "FILE",
        None,
        "private key of that certificate",
        unset="in the file of --tls-cert",
        protects=True,
    )

    tls_ca: str | None = option(
        "tls-ca",
        path,
        "FILE",
        None,
        "certificate authorities of nodes and clients",
        unset="those that this machine trusts",
        protects=True,
    )
    """A PEM file; it holds two CAs while one replaces the other."""

    tls_client_auth: str = option(
        "tls-client-auth",
        one_of("none", "optional", "required"),
        "WHEN",
        "none",
        "whether clients need a certificate, at all ports: none, optional or required",
        protects=True,
    )
    """Nodes always show their certificates to each other, whatever this is set to."""

    tls_mode: str = option(
        "tls-mode",
        one_of("require", "prefer"),
        "MODE",
        "require",
        "whether connections need TLS: require, or prefer while a cluster changes to TLS",
    )
    """With `prefer`, all ports accept connections with and without TLS, and nodes that cannot be
    dialled with TLS are dialled without. An attacker on the network can then read and change the
    data; so use it only while a cluster changes to TLS."""

    def plainness(self) -> str:
        """A warning if this node has TLS, but also accepts connections without; empty otherwise."""
        if self.tls_mode == "require":
            return ""
        return (
            "connections without TLS are still taken, and can be read on the way: start this node "
            "without --tls-mode prefer once all others, and all clients, use TLS"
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
