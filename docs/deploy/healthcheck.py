"""Exits with 1 unless this container's node passes a check: `healthcheck.py /healthz|/readyz`.

This is a file because podman splits an inline program at its spaces.
"""

import os
import ssl
import sys
from urllib.request import HTTPSHandler, ProxyHandler, build_opener


def check(path: str) -> None:
    """Request a path, ignoring the proxy that Docker may configure in every container."""
    scheme = "https" if "HYPERCACHE_TLS_CERT" in os.environ else "http"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # the certificate does not name the loopback address
    context.verify_mode = ssl.CERT_NONE
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
    try:
        opener.open(f"{scheme}://127.0.0.1:8946{path}").close()
    except OSError as error:
        sys.exit(f"{path}: {error}")


if __name__ == "__main__":
    check(sys.argv[1])
