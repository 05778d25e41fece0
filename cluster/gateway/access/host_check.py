"""Protects nodes without authentication from malicious web pages.

**DNS rebinding.** A web page can point its own host name at a machine in the visitor's network. The
browser then treats that node as the page's own server, and lets the page read its responses. The
`Host` header reveals the attack, because it contains a publicly registrable name.

This check affects only browsers that connect to the node directly. Programs, probes and proxies may
use any name. A browser is recognised by `Connection` and `Accept-Language`, which a page cannot
remove. `Sec-Fetch-Mode`, which a page cannot forge, shows that the browser loaded the page over
TLS, even if a proxy then forwarded the request without it.

**Embedding.** A web page can load any URL as a script, image or frame. It cannot read the response,
but can detect whether there was one. Browsers announce embedding in `Sec-Fetch-*` headers
(`is_embedded`), but only to trustworthy origins such as localhost. Otherwise, protection relies on
response headers; see `http.server.http_exchange`.

**Downloads.** Those response headers do not apply when the browser saves a response as a file. A
page can detect that its frame or window stays empty, and so distinguish a binary value from an
absent key. Browser navigations (`is_opened`) therefore always get a response that the browser can
display.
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
"""Domain suffixes that cannot be registered publicly. The last ones are commonly used in company
and home networks (RFC 6762, appendix G).
"""


class WebNames:
    """The host names through which browsers may access one node.

    Args:
        config: provides the node's own names and any additional allowed hosts.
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
        """Return the host name that a browser used if an attacker could own it, or else "".

        TLS requests always pass, because the browser has verified the certificate for that name.
        """
        if scheme != "http" or not _is_from_browser(headers):
            return ""
        name = _host_name(headers)
        return "" if self._is_safe_name(name) else name[:HOST_CHARS_MAX]

    def is_own_page(self, scheme: str, headers: Headers) -> bool:
        """Whether a request comes from a page that the browser loaded from this node.

        The `Origin` header, which a page cannot forge, must match the request's host. Without TLS,
        that host must also be a name that an attacker cannot own, to rule out DNS rebinding.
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
        """Whether this name belongs to the node, or cannot be registered publicly."""
        return (
            "." not in name or name.endswith(PRIVATE) or name in self._own or _is_ip_address(name)
        )


def is_embedded(headers: Headers) -> bool:
    """Whether a page from another site is embedding the response as an image, script or frame.

    Followed links and CORS requests are harmless, since the page learns nothing about the response.
    """
    if headers.get("sec-fetch-site", "none") in ("none", "same-origin"):
        return False
    return headers.get("sec-fetch-mode") != "cors" and headers.get("sec-fetch-dest") != "document"


def is_opened(headers: Headers) -> bool:
    """Whether this is a browser navigation in a window or frame, started by a user or a page.

    All browsers send this header with navigations, with or without TLS, and with no other requests.
    """
    return "upgrade-insecure-requests" in headers


def _host_name(headers: Headers) -> str:
    """Return the request's host name, without the port."""
    host = headers.get("host", "").lower()
    before_port, _, port = host.rpartition(":")
    name = before_port if port.isdecimal() else host
    return name.removesuffix(".")


def _is_from_browser(headers: Headers) -> bool:
    """Whether a browser sent the request directly, over a connection without TLS.

    `Connection` is a hop-by-hop header, and proxies write it differently from browsers.
    """
    return (
        headers.get("connection") == "keep-alive"
        and "accept-language" in headers
        and "sec-fetch-mode" not in headers
    )


def _is_ip_address(name: str) -> bool:
    """Whether a name is an IP address, which cannot be rebound to another machine."""
    try:
        ipaddress.ip_address(name.removeprefix("[").removesuffix("]"))
    except ValueError:
        return False
    return True
