"""Options for access control."""

from typing import ClassVar

import attrs

from cluster.parsing.option_table import option, switch
from cluster.parsing.values import host, path


@attrs.frozen(kw_only=True, slots=False)
class IdentityOptions:
    """The identities that a node knows, or the decision to have none."""

    TITLE: ClassVar[str] = "Access control"

    auth_file: str | None = option(
        "auth-file",
        path,
        "FILE",
        None,
        "identity file with tokens, certificate names, permissions and the node secret",
        unset="no access control",
        protects=True,
    )
    """A TOML file; see docs/security.md. To listen beyond loopback, a node needs this, required
    client certificates or `--insecure`."""

    allowed_hosts: tuple[str, ...] = option(
        "allowed-host",
        host,
        "NAME",
        None,
        "host name allowed in anonymous browser requests; repeatable",
        unset="the node's own names and private names",
        repeatable=True,
        empty=(),
    )
    """For nodes without identities behind a proxy without TLS; see docs/security.md."""

    insecure: bool = switch(
        "insecure",
        "allow other machines to connect without credentials",
    )
