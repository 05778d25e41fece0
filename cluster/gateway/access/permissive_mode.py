"""Permissive mode: reports what a node still accepts without TLS or authentication.

A cluster that is migrating to TLS or identities temporarily accepts unprotected connections too.
Until that ends, the node reports it in `status`, `doctor` and its metrics.
"""

from collections.abc import Sequence
from typing import Final

from cluster.config import Config
from cluster.core.identity.identity_resolver import IdentityResolver
from cluster.core.telemetry.metrics import Registry
from cluster.net.tls.certificates import Certificates

HOSTS_MAX: Final = 10
"""The maximum number of hosts to list by name. Further hosts are only counted."""


class PermissiveMode:
    """The permissive mode of one node.

    Args:
        config: the node's options.
        authority: resolves identities.
        certificates: the node's TLS configuration, or None if it does not use TLS.
        registry: receives the metric.
    """

    def __init__(
        self,
        config: Config,
        authority: IdentityResolver,
        certificates: Certificates | None,
        registry: Registry,
    ) -> None:
        self._plaintext_warning: Final = config.plaintext_warning()
        self._authority: Final = authority
        self._plain: Final = None if certificates is None else certificates.plain
        registry.gauge(
            "hypercache_dist_lenient",
            "Kinds of unprotected access that are still allowed: without TLS, secret or token.",
        ).labels().follow(lambda: len(self.texts()))

    def texts(self) -> Sequence[str]:
        """Describe each kind of unprotected access that is still allowed, and how to end it."""
        found = [*self._authority.leniency()]
        if self._plaintext_warning:
            found.insert(0, f"{self._plaintext_warning} ({self._plain_hosts_text()})")
        return found

    def _plain_hosts_text(self) -> str:
        hosts = () if self._plain is None else self._plain.hosts()
        if not hosts:
            return "no host connected without TLS in the last few minutes"
        more = f" and {len(hosts) - HOSTS_MAX} others" if len(hosts) > HOSTS_MAX else ""
        return f"in the last few minutes {', '.join(hosts[:HOSTS_MAX])}{more} connected without TLS"
