"""Loads certificate and key files into `ssl` contexts, and explains invalid files.

The contexts use Python's default ciphers and require TLS 1.2 or later. A context never rereads its
files, so create a new one when they change.
"""

import os
import ssl
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NoReturn

import attrs

from cluster.errors import ConfigError
from cluster.parsing.text_file import read_text

FILE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The maximum file size. A bundle of all public CA certificates is about a tenth of this."""


@attrs.frozen
class TlsFiles:
    """The paths of the PEM files. An empty path means that the file is not given.

    Attributes:
        cert: the certificate, followed by any intermediate certificates.
        key: the private key, or empty if it is in the certificate file.
        ca: the trusted CA certificates, or empty to use the system's.
    """

    cert: str = ""
    key: str = ""
    ca: str = ""

    @property
    def paths(self) -> tuple[str, ...]:
        """The non-empty paths."""
        return tuple(filter(None, (self.cert, self.key, self.ca)))


def dialling_context(files: TlsFiles, option: str = "--tls-ca") -> ssl.SSLContext:
    """Create a client context, which verifies the other side's certificate and host name.

    It presents its own certificate if `files` has one.

    Args:
        files: the files to load.
        option: the name of the CA file option, for error messages.

    Raises:
        ConfigError: a file cannot be used. The one-line message says which and why.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _load_authorities(context, files.ca, option)
    if files.cert:
        _load_own_certificate(context, files)
    return context


def accepting_context(
    files: TlsFiles, verify: ssl.VerifyMode, protocols: Sequence[str]
) -> ssl.SSLContext:
    """Create a server context.

    Session resumption is disabled, so every connection is authenticated again.

    Args:
        files: the files to load.
        verify: whether the other side must present a certificate.
        protocols: the ALPN protocol names, in order of preference.

    Raises:
        ConfigError: a file cannot be used. The one-line message says which and why.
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
    except ssl.SSLError, ValueError:
        raise ConfigError(f"{option}: {path} holds no certificates in PEM form") from None


def _load_own_certificate(context: ssl.SSLContext, files: TlsFiles) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    key = files.key or files.cert
    option = "--tls-key" if files.key else "--tls-cert"
    if "-----BEGIN CERTIFICATE-----" not in (cert_text := _read(files.cert, "--tls-cert")):
        raise ConfigError(f"--tls-cert: {files.cert} holds no certificate in PEM form")
    if "PRIVATE KEY-----" not in (key_text := _read(key, option)):
        hint = "" if files.key else "; name the file that does with --tls-key"
        raise ConfigError(f"{option}: {key} holds no private key in PEM form{hint}")

    def refuse_passphrase() -> NoReturn:
        raise ConfigError(
            f"{option}: the key in {key} needs a passphrase, which a node cannot enter: store the "
            "key without one, readable for this user only"
        )

    try:
        with _in_memory(cert_text, files.cert) as cert_path, _in_memory(key_text, key) as key_path:
            context.load_cert_chain(cert_path, key_path, password=refuse_passphrase)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise ConfigError(
                f"{option}: the key in {key} does not match the certificate in {files.cert}"
            ) from None
        reason = (error.reason or "it is not valid PEM").lower().replace("_", " ")
        raise ConfigError(f"--tls-cert: cannot use {files.cert} with {key}: {reason}") from None
    except OSError as error:
        raise ConfigError(f"--tls-cert: cannot read {files.cert}: {error.strerror}") from None


@contextmanager
def _in_memory(text: str, path: str) -> Iterator[str]:
    """Give a path with the decoded text of a file, because `ssl` loads keys only from paths.

    A key must not be copied to a disk, so systems without files in memory get the original `path`.
    """
    if not hasattr(os, "memfd_create"):
        yield path
        return
    with os.fdopen(os.memfd_create("pem"), "w", encoding="ascii") as file:
        file.write(text)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"


def _read(path: str, option: str) -> str:
    """Read a PEM file and check that it is complete."""
    # `ssl` accepts only ASCII, but comments may have other characters.
    text = read_text(option, path, FILE_BYTES_MAX).encode("ascii", errors="ignore").decode()
    if text.count("-----BEGIN ") != text.count("-----END "):
        raise ConfigError(f"{option}: {path} is incomplete: its last entry is truncated")
    return text
