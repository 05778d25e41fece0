"""Explains TLS failures and how to fix them.

Each message is a clause about the other side ("it ..."), written for the local user. The other side
may be untrusted, so it only receives the standard TLS alert.
"""

import ssl
from collections.abc import Mapping
from typing import Final

NO_TLS: Final = "it does not use TLS: connect without `tls`, --tls-ca or (on a node) --tls-cert"

_NO_COMMON: Final = "it does not support TLS 1.2 or later"

_REASONS: Final[Mapping[str, str]] = {
    "WRONG_VERSION_NUMBER": NO_TLS,
    "HTTP_REQUEST": NO_TLS,
    "PACKET_LENGTH_TOO_LONG": NO_TLS,
    "RECORD_LAYER_FAILURE": NO_TLS,
    "UNSUPPORTED_PROTOCOL": _NO_COMMON,
    "TLSV1_ALERT_PROTOCOL_VERSION": _NO_COMMON,
    "NO_SHARED_CIPHER": "it offers no secure cipher",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it sent no client certificate, and one is required",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it requires a client certificate, and none was sent",
    "SSLV3_ALERT_HANDSHAKE_FAILURE": (
        "it refused the handshake: it may require a client certificate, or other ciphers"
    ),
    "TLSV1_ALERT_UNKNOWN_CA": (
        "it does not trust the authority that signed our certificate: add that authority to its "
        "CA file"
    ),
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it says that our certificate has expired",
    "SSLV3_ALERT_CERTIFICATE_REVOKED": "it says that our certificate is revoked",
    "SSLV3_ALERT_BAD_CERTIFICATE": (
        "it rejects our certificate, which may not be for the name or address that it dialled"
    ),
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "it rejects our certificate",
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": (
        "it says that our certificate is for another purpose: one that a node or client presents "
        "when it connects needs the extended key usage clientAuth"
    ),
}

_UNKNOWN_ISSUER: Final = (
    "its certificate is signed by an authority that is not trusted here: check the CA file"
)
_WRONG_NAME: Final = (
    "its certificate is not valid for {}: connect using a name in the certificate, or add this "
    "name to it (--advertise sets the name that a node announces)"
)

_EXPIRED, _NOT_YET = 10, 9
_SELF_SIGNED, _SELF_SIGNED_CA, _NO_ISSUER, _NO_FIRST = 18, 19, 20, 21
_PURPOSE, _HOST, _ADDRESS, _NO_KEY_USAGE = 26, 62, 64, 92
_VERDICTS: Final[Mapping[int, str]] = {
    _EXPIRED: "its certificate, or that of an issuing authority, has expired",
    _NOT_YET: "its certificate is not valid yet; check whether this machine's clock is behind",
    _SELF_SIGNED: _UNKNOWN_ISSUER,
    _SELF_SIGNED_CA: _UNKNOWN_ISSUER,
    _NO_ISSUER: _UNKNOWN_ISSUER,
    _NO_FIRST: _UNKNOWN_ISSUER,
    _PURPOSE: (
        "its certificate is for another purpose: one that a node or client presents when it "
        "connects needs the extended key usage clientAuth, and one for accepting connections "
        "needs serverAuth"
    ),
    _NO_KEY_USAGE: (
        "its CA certificate lacks the keyUsage extension, which Python requires: "
        "create a new one, or pass its file path instead of a context"
    ),
}
"""Messages for OpenSSL's X.509 verification error codes."""


def why_not(error: ssl.SSLError, *, accepts: bool = False) -> str:
    """Return a clause that explains why TLS failed.

    Args:
        error: the error raised by `ssl`.
        accepts: whether this is the accepting side.
    """
    if isinstance(error, ssl.SSLCertVerificationError):
        code = error.verify_code
        if code in (_HOST, _ADDRESS):
            return _WRONG_NAME.format(_name_in(error.verify_message))
        return _VERDICTS.get(code) or f"its certificate is not valid: {error.verify_message}"
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        cause = "does not trust our certificate" if accepts else "does not use TLS"
        return f"it closed the connection during the TLS handshake, perhaps because it {cause}"
    reason = error.reason or ""
    return _REASONS.get(reason) or f"TLS failed: {(reason or str(error)).lower().replace('_', ' ')}"


def _name_in(message: str) -> str:
    """Extract the name from OpenSSL's `... certificate is not valid for 'NAME'.`."""
    _, _, after_quote = message.partition("'")
    name, _, _ = after_quote.partition("'")
    return name or "the name that was dialled"
