"""Protects nodes without authentication from web pages.

**DNS rebinding.** A web page can make its own host name point to a machine near its reader. The
browser then takes that node for the page's own server, and lets the page read its answers. The
attack shows in the `Host` header: it contains a name that can be owned on the web.

This check only affects browsers that are connected to the node directly. Programs, probes, and
proxies that forward requests of browsers may use any name. A browser is recognised by two headers
that no page can remove. A third header, which no page can forge, means that the browser has loaded
the page over TLS; a proxy may then have forwarded the request without TLS.

**Embedding.** A web page can load any address as a script, an image or a frame. It cannot read the
answer, but can find out whether there was one. Browsers say in two further headers that they do so
(`is_embedded`), if they consider the connection safe, as within one machine. In other cases they
obey the headers of the answer, see `http.server.http_exchange`.

**Downloads.** Those headers do not apply to an answer that the browser cannot show and saves as a
file instead. A web page notices that its frame or window stays empty, so it could tell a binary
value from an absent key. Therefore what a browser opens is always something that it can show
(`is_opened`).
"""

import ipaddress
import socket
from typing import Final

from starlette.datastructures import Headers

from cluster.config import Config
from cluster.net.addresses import HOST_CHARS_MAX
from cluster.parsing.values import host_of

PRIVATE: Final = (
    ".localhost", ".test", ".local", ".internal", ".home.arpa", ".svc",
    ".lan", ".home", ".corp", ".intranet", ".private",
)  # fmt: skip
"""Endings of names that cannot be owned on the web. The last ones have long been used in networks
of companies and homes (RFC 6762, appendix G)."""


class WebNames:
    """The names under which browsers may use one node.

    Args:
        config: contains the names of the node, and further allowed ones.
    """

    def __init__(self, config: Config) -> None:
        addresses = filter(None, (config.bind, config.advertise, config.http))
        own = {
            *map(host_of, addresses),
            config.node_id,
            socket.gethostname(),
            *config.allowed_hosts,
        }
        self._own: Final = frozenset(each.lower().removesuffix(".") for each in own)

    def foreign(self, scheme: str, headers: Headers) -> str:
        """The name that a browser uses, if a web page could own it; empty otherwise.

        With TLS, the browser has checked a certificate for that name, which no other page can have.
        """
        if scheme != "http" or not _is_from_browser(headers):
            return ""
        name = _host_name(headers)
        return "" if self._is_safe_name(name) else name[:HOST_CHARS_MAX]

    def is_own_page(self, scheme: str, headers: Headers) -> bool:
        """Whether a request comes from a page that the browser has loaded from this node.

        Browsers name the origin of the page, which no page can forge. It has to be the host that
        the request is for, and without TLS that host needs a name that no web page can have: else
        the page could be one whose name points here by now.
        """
        origin, host = headers.get("origin", ""), headers.get("host", "").lower()
        if not host or origin.lower().partition("://")[2] != host:
            return False
        if headers.get("sec-fetch-site", "same-origin") != "same-origin":
            return False
        if scheme == "https" and not origin.startswith("https:"):
            return False
        return scheme == "https" or self._is_safe_name(_host_name(headers))

    def _is_safe_name(self, name: str) -> bool:
        """Whether no web page can have this name, or it is one of this node."""
        return (
            "." not in name or name.endswith(PRIVATE) or name in self._own or _is_ip_address(name)
        )


def is_embedded(headers: Headers) -> bool:
    """Whether a page of another site embeds the answer, as an image, a script or a frame.

    Links that a user opens there, and requests of scripts, are no danger: the page learns nothing
    about their answers.
    """
    if headers.get("sec-fetch-site", "none") in ("none", "same-origin"):
        return False
    return headers.get("sec-fetch-mode") != "cors" and headers.get("sec-fetch-dest") != "document"


def is_opened(headers: Headers) -> bool:
    """Whether a browser opens this in a window or frame, be it for its user or for a web page.

    All browsers send this header then, with and without TLS, and with nothing else.
    """
    return "upgrade-insecure-requests" in headers


def _host_name(headers: Headers) -> str:
    """The host that a request is for, without its port."""
    host = headers.get("host", "").lower()
    before_port, _, port = host.rpartition(":")
    name = before_port if port.isdecimal() else host
    return name.removesuffix(".")


def _is_from_browser(headers: Headers) -> bool:
    """Whether a browser sent the request, on its own connection without TLS.

    The `Connection` header only applies to one connection, and proxies write it differently.
    """
    return (
        headers.get("connection") == "keep-alive"
        and "accept-language" in headers
        and "sec-fetch-mode" not in headers
    )


def _is_ip_address(name: str) -> bool:
    """Whether a name is an IP address, which cannot point to another machine."""
    try:
        ipaddress.ip_address(name.removeprefix("[").removesuffix("]"))
    except ValueError:
        return False
    return True
