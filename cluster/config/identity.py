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
        "identities and their permissions: tokens, certificate names, the secret of the nodes",
        unset="no access control",
        protects=True,
    )
    """TOML file, see docs/security.md. If unset, anyone who can reach a port may do everything."""

    allowed_hosts: tuple[str, ...] = option(
        "allowed-host",
        host,
        "NAME",
        None,
        "host name at which browsers may use the HTTP port anonymously; repeatable",
        unset="the node's own, and private names",
        repeatable=True,
        empty=(),
    )
    """For nodes without identities behind a proxy without TLS; see docs/security.md."""

    insecure: bool = switch(
        "insecure",
        "confirm that other machines may use this node without access control; silences the "
        "warning",
    )
