"""A node's TLS configuration, which can be reloaded from its files at run time.

All files are reloaded together. The new configuration applies only to connections opened
afterwards. If the new files are unusable, nothing changes.
"""

import ssl
from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs

from cluster.core.telemetry.metrics import Registry
from cluster.errors import ConfigError
from cluster.net.tls.files import TlsFiles, accepting_context, dialling_context
from cluster.net.tls.plain_connections import PlainConnections
from cluster.net.tls.session import TlsFailed, TlsSession, names_in

CLIENT_AUTH: Final[Mapping[str, ssl.VerifyMode]] = {
    "none": ssl.CERT_NONE,
    "optional": ssl.CERT_OPTIONAL,
    "required": ssl.CERT_REQUIRED,
}
EXPIRY: Final = "hypercache_dist_certificate_expiry_timestamp_seconds"
_EXCHANGES_MAX: Final = 8
"""The maximum number of round trips in a trial handshake, which is enough for any valid one."""


@attrs.frozen
class CurrentFiles:
    """The TLS contexts created from one set of files.

    Attributes:
        websocket: for connections accepted from peers and clients.
        http: for connections accepted at the HTTP port.
        dialling: for connections to other nodes.
        itself: for this node's connections to itself, under any name.
        names: the names for which the certificate is valid.
        ends_at_s: when the certificate expires, in seconds since the epoch, or 0 if unknown.
        why_rejected: a one-line reason why other nodes would reject the certificate, or "" if they
            would accept it.
    """

    websocket: ssl.SSLContext
    http: ssl.SSLContext
    dialling: ssl.SSLContext
    itself: ssl.SSLContext
    names: tuple[str, ...]
    ends_at_s: float
    why_rejected: str


class Certificates:
    """A node's TLS contexts. This is also the `Trust` for the connections that it dials.

    Args:
        files: this node's certificate, key and CA files.
        client_auth: whether clients and peers must present a certificate: `none`, `optional` or
            `required`.
        takes_plain: whether to also accept plaintext connections, during a migration to TLS.

    Attributes:
        files: as given.
        plain: tracks plaintext connections, or is None if they are refused.
        current: the contexts created when the files were last loaded.

    Raises:
        ConfigError: a file cannot be used. The one-line message says which and why.
    """

    def __init__(self, files: TlsFiles, client_auth: str, *, takes_plain: bool = False) -> None:
        self.files: Final = files
        self.plain: Final = PlainConnections() if takes_plain else None
        self._verify: Final = CLIENT_AUTH[client_auth]
        self.current = self._read()

    def context_for(self, address: str) -> ssl.SSLContext:
        """Return the context for a connection that this node dials; see `Trust`."""
        del address
        return self.current.dialling

    def add_metrics(self, registry: Registry) -> None:
        """Add metrics: when the certificate expires, and how many hosts connect without TLS."""
        text = "Unix time at which this node's certificate expires."
        registry.gauge(EXPIRY, text).labels().follow(lambda: self.current.ends_at_s)
        if self.plain is not None:
            self.plain.add_metrics(registry)

    def reload(self) -> None:
        """Read the files again and apply them. Raises the same errors as `read`."""
        put_in_force = self.read()
        put_in_force()

    def read(self) -> Callable[[], None]:
        """Read the files again, without applying them yet.

        Returns:
            A function that applies the new content.

        Raises:
            ConfigError: the files cannot be used, or other nodes would reject the new certificate
                although they accept the current one. Nothing has changed.
        """
        read = self._read()
        if read.why_rejected and not self.current.why_rejected:
            raise ConfigError(read.why_rejected)

        def put_in_force() -> None:
            self.current = read

        return put_in_force

    def _read(self) -> CurrentFiles:
        """Load the files into TLS contexts, and test whether peers would accept the certificate."""
        files, verify = self.files, self._verify
        websocket = accepting_context(files, verify, ["http/1.1"])
        dialling, trial_context = dialling_context(files), dialling_context(files)
        trial_context.check_hostname = False
        why_rejected = ""
        certificate = dict[str, Any]()
        try:
            certificate = _certificate_as_seen(websocket, trial_context)
        except TlsFailed as error:
            why_rejected = f"--tls-cert: other nodes would reject {files.cert}: {error}"
        return CurrentFiles(
            websocket=websocket,
            http=accepting_context(files, verify, ["h2", "http/1.1"]),
            dialling=dialling,
            itself=_itself(files),
            names=names_in(certificate),
            ends_at_s=ssl.cert_time_to_seconds(certificate["notAfter"]) if certificate else 0,
            why_rejected=why_rejected,
        )


class TrustInItself:
    """The `Trust` of a node's internal client, which may also connect to the node itself.

    Args:
        certificates: the node's TLS contexts.
        bind: returns the address that the node listens on.
    """

    def __init__(self, certificates: Certificates, bind: Callable[[], str]) -> None:
        self._certificates: Final = certificates
        self._bind: Final = bind

    def context_for(self, address: str) -> ssl.SSLContext:
        """Return the current context for this address; see `Trust`."""
        current = self._certificates.current
        return current.itself if address == self._bind() else current.dialling


def _itself(files: TlsFiles) -> ssl.SSLContext:
    """Return a context that trusts only this node's certificate, whatever name was dialled."""
    context = dialling_context(attrs.evolve(files, ca=files.cert))
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _certificate_as_seen(accepting: ssl.SSLContext, dialling: ssl.SSLContext) -> dict[str, Any]:
    """Return this node's certificate as another node with the same files would see it.

    Raises:
        TlsFailed: the other node would reject it.
    """
    near, far = TlsSession(dialling, "itself"), TlsSession(accepting, None)
    for _ in range(_EXCHANGES_MAX):
        if data := near.take_outgoing():
            far.receive(data)
        if data := far.take_outgoing():
            near.receive(data)
        if near.is_open and far.is_open:
            break
    return near.certificate
