"""The addresses of databases, named as in `allow_real`."""

import os
import sys
from collections.abc import Iterator, Mapping
from itertools import cycle
from typing import Any, Final

_DEFAULT_PORTS: Final = {"mysql": 3306, "oracle": 1521}


def libpq_addresses(parameters: Mapping[str, Any]) -> Iterator[str]:
    """Yield the servers that libpq may dial. Its Unix sockets count as localhost."""
    hosts = parameters.get("host") or parameters.get("hostaddr") or os.environ.get("PGHOST", "")
    ports = parameters.get("port") or os.environ.get("PGPORT", "")
    for host, port in zip(str(hosts).split(","), cycle(str(ports).split(","))):
        name = "localhost" if host[:1] in "/@" else f"[{host}]" if ":" in host else host
        yield f"{name}:{port or 5432}"


def django_databases() -> Iterator[str]:
    """Yield the servers in Django's settings. Its test runners use separate databases on them."""
    conf = sys.modules.get("django.conf")
    for each in conf.settings.DATABASES.values() if conf and conf.settings.configured else ():
        engine, options = each.get("ENGINE", ""), each.get("OPTIONS", {})
        host = each.get("HOST") or options.get("host") or options.get("unix_socket")
        port = each.get("PORT") or options.get("port")
        if engine and not any(name in engine for name in ("sqlite", "spatialite", "dummy")):
            default = next((n for name, n in _DEFAULT_PORTS.items() if name in engine), None)
            yield from libpq_addresses({"host": host, "port": port or default})
            yield from [host] if str(host).startswith("/") else []
