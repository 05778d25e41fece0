"""Makes a certificate for nodes on this machine, to try out TLS and to measure it.

It is its own authority, and is valid for a week. A cluster that is reachable from other machines
needs a real one.
"""

import subprocess
from pathlib import Path
from typing import Final

import trio

from cluster.errors import ConfigError
from cluster.net.tls.files import TlsFiles

DAYS: Final = 7
_COMMAND: Final = (
    *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"),
    *("-nodes", "-days", str(DAYS), "-subj", "/CN=localhost"),
    *("-addext", "subjectAltName=IP:127.0.0.1,IP:::1,DNS:localhost"),
)


async def make_certificate(directory: Path) -> TlsFiles:
    """Write a certificate and its key to a directory.

    Raises:
        ConfigError: `openssl` is missing, or it failed.
    """
    files = TlsFiles(*(str(directory / name) for name in ("node.pem", "node.key", "node.pem")))
    command = [*_COMMAND, "-keyout", files.key, "-out", files.cert]
    try:
        await trio.run_process(command, capture_stdout=True, capture_stderr=True)
    except OSError as error:
        raise ConfigError(f"cannot run openssl, which makes certificates: {error}") from None
    except subprocess.CalledProcessError as error:
        last = error.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise ConfigError(f"openssl could not create a certificate: {last:.200}") from None
    await trio.Path(files.cert).chmod(0o644)  # nodes refuse the mode that a umask of 0 gives
    return files
