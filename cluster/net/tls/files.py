"""Reads certificates and keys from files into contexts of `ssl`, and explains invalid files.

Versions and ciphers are the ones that Python considers safe, with TLS 1.2 as the minimum. A context
never reads its files again: to use their new content, make a new context.
"""

import ssl
from codecs import BOM_UTF8
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

import attrs

from cluster.errors import ConfigError
from cluster.parsing.values import shown_path

FILE_BYTES_MAX: Final = 4 * 1024 * 1024
"""Largest file; the certificates of all public authorities take a tenth of that."""


@attrs.frozen
class TlsFiles:
    """Paths of PEM files; an empty path means that there is none.

    Attributes:
        cert: the certificate, and the intermediate ones between it and its authority.
        key: its private key; empty if it is in the file of the certificate.
        ca: trusted authorities; empty for those of this machine.
    """

    cert: str = ""
    key: str = ""
    ca: str = ""

    @property
    def paths(self) -> tuple[str, ...]:
        """The paths that are given."""
        return tuple(filter(None, (self.cert, self.key, self.ca)))


def dialling_context(files: TlsFiles, option: str = "--tls-ca") -> ssl.SSLContext:
    """A context for the dialling side: it checks certificate and name of the other side.

    It shows a certificate of its own if it has one.

    Args:
        files: to read.
        option: the option that named the file of authorities, for messages.

    Raises:
        ConfigError: a file cannot be used; one line that says which and why.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _load_authorities(context, files.ca, option)
    if files.cert:
        _load_own_certificate(context, files)
    return context


def accepting_context(
    files: TlsFiles, verify: ssl.VerifyMode, protocols: Sequence[str]
) -> ssl.SSLContext:
    """A context for the accepting side.

    Each connection authenticates again: TLS sessions are not resumed.

    Args:
        files: to read.
        verify: whether the other side has to show a certificate.
        protocols: names of the protocols inside TLS, the preferred one first.

    Raises:
        ConfigError: a file cannot be used; one line that says which and why.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.num_tickets = 0
    context.set_alpn_protocols(list(protocols))
    _load_own_certificate(context, files)
    if verify is not ssl.CERT_NONE:
        context.verify_mode = verify
        _load_authorities(context, files.ca, "--tls-ca")
    return context


def _load_authorities(context: ssl.SSLContext, path: str, option: str) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if not path:
        context.load_default_certs()
        return
    text = _read(path, option)
    try:
        context.load_verify_locations(cadata=text)
    except (ssl.SSLError, ValueError):
        raise ConfigError(f"{option}: {path} holds no certificates in PEM form") from None


def _load_own_certificate(context: ssl.SSLContext, files: TlsFiles) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    key = files.key or files.cert
    option = "--tls-key" if files.key else "--tls-cert"
    if "-----BEGIN CERTIFICATE-----" not in _read(files.cert, "--tls-cert"):
        raise ConfigError(f"--tls-cert: {files.cert} holds no certificate in PEM form")
    if "PRIVATE KEY-----" not in _read(key, option):
        hint = "" if files.key else "; name the file that does with --tls-key"
        raise ConfigError(f"{option}: {key} holds no private key in PEM form{hint}")

    def refuse_passphrase() -> NoReturn:
        raise ConfigError(
            f"{option}: the key in {key} needs a passphrase, which a node cannot enter: store the "
            "key without one, readable for this user only"
        )

    try:
        context.load_cert_chain(files.cert, key, password=refuse_passphrase)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise ConfigError(
                f"{option}: the key in {key} does not match the certificate in {files.cert}"
            ) from None
        reason = (error.reason or "it is not valid PEM").lower().replace("_", " ")
        raise ConfigError(f"--tls-cert: cannot use {files.cert} with {key}: {reason}") from None
    except OSError as error:  # the file was removed a moment ago
        raise ConfigError(f"--tls-cert: cannot read {files.cert}: {error.strerror}") from None


def _read(path: str, option: str) -> str:
    """Read a PEM file and check that it is complete."""
    try:
        with Path(path).open("rb") as file:
            data = file.read(FILE_BYTES_MAX)
    except OSError as error:
        raise ConfigError(f"{option}: cannot read {shown_path(path)}: {error.strerror}") from None
    # Comments may be in any encoding, but `ssl` takes a text in ASCII only.
    text = data.removeprefix(BOM_UTF8).decode("ascii", errors="replace").replace("\ufffd", "?")
    if text.count("-----BEGIN ") != text.count("-----END "):
        raise ConfigError(f"{option}: {path} is incomplete: its last entry is truncated")
    return text
