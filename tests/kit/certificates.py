"""Certificates for tests: an authority, and files that it has signed."""

import atexit
import datetime as dt
import shutil
from functools import lru_cache
from pathlib import Path
from tempfile import mkdtemp

import trustme

from cluster.net.tls.files import TlsFiles

LONG_AGO = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)
LOCAL = ("127.0.0.1", "localhost")


class Office:
    """An authority, with its certificates in a directory."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.authority = trustme.CA()
        self.ca = directory / "ca.pem"
        self.ca.write_bytes(self.authority.cert_pem.bytes())

    def files(self, name: str = "node", names=LOCAL, ca: Path | None = None, **details) -> TlsFiles:
        """Create a certificate and key, with this authority, or `ca`, as the trusted one."""
        issued = self.authority.issue_cert(*names, **details)
        cert, key = self.directory / f"{name}.pem", self.directory / f"{name}.key"
        cert.write_bytes(b"".join(each.bytes() for each in issued.cert_chain_pems))
        key.write_bytes(issued.private_key_pem.bytes())
        return TlsFiles(str(cert), str(key), str(ca or self.ca))


@lru_cache
def local_files() -> TlsFiles:
    """Return a local node's certificate files, which all tests in this process share."""
    # A `TemporaryDirectory` would be deleted when a child of `multiprocessing` clears `atexit`.
    directory = mkdtemp(prefix="hypercache-test-tls-")
    atexit.register(shutil.rmtree, directory)
    return Office(Path(directory)).files()
