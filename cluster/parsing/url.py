"""The URL of a cluster: its nodes, TLS and a token in one text.

    hypercache://10.0.0.1:7946,10.0.0.2:7946
    hypercaches://TOKEN@n1.example,n2.example?tls_ca=/etc/cache/ca.pem

No error shows a part of a URL: if it is malformed, any part may be the token.
"""

import re
from typing import Final
from urllib.parse import unquote

import attrs

from cluster.parsing.values import host_fixed_port, path

PORT_DEFAULT: Final = 7946

_IS_ENCRYPTED: Final = {"hypercache": False, "hypercaches": True}
_FILES: Final = ("tls_ca", "tls_cert", "tls_key")


@attrs.frozen(kw_only=True)
class ClusterUrl:
    """What a URL says.

    Attributes:
        nodes: their addresses, as `host:port`.
        token: of the client; None: the URL has none.
        is_encrypted: whether connections use TLS.
        tls_ca: the file with the authorities of the nodes; empty: the URL names none.
        tls_cert: the file with the client's certificate; likewise.
        tls_key: the file with the key of that certificate; likewise.
    """

    nodes: tuple[str, ...]
    token: str | None = attrs.field(default=None, repr=False)
    is_encrypted: bool = False
    tls_ca: str = ""
    tls_cert: str = ""
    tls_key: str = ""


def cluster_url(text: str) -> ClusterUrl:
    """Parse a URL. A node without a port has the default one.

    Raises:
        ValueError: it is no URL of a cluster.
    """
    scheme, _, rest = text.strip().partition("://")
    if scheme.lower() not in _IS_ENCRYPTED:
        raise ValueError("a URL must begin with hypercache://, or for TLS with hypercaches://")
    if "://" in rest:
        raise ValueError("one URL names all nodes, as in hypercache://n1:7946,n2:7946")
    place, _, query = rest.partition("?")
    token, has_token, hosts = place.rpartition("@")
    url = ClusterUrl(
        nodes=tuple(_address(each.strip()) for each in hosts.removesuffix("/").split(",")),
        # Redis has a colon there, before its password.
        token=unquote(token.removeprefix(":")) if has_token else None,
        is_encrypted=_IS_ENCRYPTED[scheme.lower()],
        **_files(query),
    )
    if url.token == "":
        raise ValueError("the URL has an @, but no token before it")
    if query and not url.is_encrypted:
        raise ValueError("a URL with files for TLS must begin with hypercaches://")
    if url.tls_key and not url.tls_cert:
        raise ValueError("tls_key in the URL needs tls_cert, the certificate that it belongs to")
    return url


def _address(text: str) -> str:
    try:
        return host_fixed_port(text if re.search(r":\d+$", text) else f"{text}:{PORT_DEFAULT}")
    except ValueError:
        raise ValueError(
            "the nodes in a URL must be a comma-separated list of host or host:port, without a "
            "path; in a token, write ? as %3F"
        ) from None


def _files(query: str) -> dict[str, str]:
    files: dict[str, str] = {}
    for parameter in query.split("&") if query else ():
        name, _, value = parameter.partition("=")
        if name not in _FILES or name in files:
            raise ValueError(
                f"the parameters of a URL are {', '.join(_FILES)}, each at most once; a token "
                "goes before the nodes, followed by an @, with ? written as %3F"
            )
        try:
            files[name] = path(unquote(value))
        except ValueError:
            raise ValueError(f"{name} in the URL is not a file path") from None
    return files
