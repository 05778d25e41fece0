"""Warns when this node is not a ring member, and suggests the command that adds it.

Such a node is ready and serves requests, so a user may wrongly assume that it stores replicas.
"""

import shlex
from typing import Final

import attrs

from cluster.core.ring.ring import RingView
from cluster.services.node_context import NodeContext


@attrs.frozen
class CommandAccess:
    """The credentials and settings that the `hypercache` command needs to connect to this node."""

    tls_ca: str = ""
    """The value for `--tls-ca`; empty if the node does not use TLS."""
    needs_certificate: bool = False
    needs_identity: bool = False
    needs_transport: bool = False


class IdleWarning:
    """Logs a warning once each time this node finds that it is outside the ring.

    Args:
        node: this node.
        access: what the suggested command needs to connect.
        joins: whether the node joins the ring automatically, which it does at most once per boot.
    """

    def __init__(self, node: NodeContext, access: CommandAccess, *, joins: bool) -> None:
        self._node: Final = node
        self._access: Final = access
        self._is_about_to_join = joins
        self._has_warned = False

    def follow(self, view: RingView, address: str, *, is_confirmed: bool) -> None:
        """Warn once if the node is outside this ring, unless it is about to join.

        Args:
            view: the node's current ring.
            address: the address at which clients reach the node.
            is_confirmed: False while the ring may still be outdated after a restart.
        """
        own = self._node.node_id
        if is_confirmed and any(each.id == own for each in view.members):
            self._is_about_to_join = False
        if view.member(own) is not None:
            self._has_warned = False
        elif not (self._is_about_to_join or self._has_warned):
            self._has_warned = True
            self._node.log("warning", self._text(view, address))

    def _text(self, view: RingView, address: str) -> str:
        """Return the warning. The command is last, so that it is easy to copy."""
        parts = ["this node holds no keys, and only forwards requests"]
        if len(view.members) < view.replication_factor:
            parts.append(
                f"the cluster keeps only {len(view.members)} of {view.replication_factor} replicas "
                "of each key"
            )
        run = f"run this{self._credentials()}: {self._command(address)}"
        parts.append(f"to give the node its share, restart it with --join, or {run}")
        return "; ".join(parts)

    def _credentials(self) -> str:
        """Return the part of the warning that lists the settings the user must supply."""
        needed = []
        if self._access.needs_identity:
            needed.append("a token of scope admin in HYPERCACHE_TOKEN")
        if self._access.needs_certificate:
            needed.append("your certificate in HYPERCACHE_TLS_CERT and HYPERCACHE_TLS_KEY")
        if self._access.needs_transport:
            needed.append("the transport of the nodes in HYPERCACHE_TRANSPORT")
        return f" with {', and '.join(needed)}" if needed else ""

    def _command(self, address: str) -> str:
        # With --wait, the command also works while another node is joining.
        words = ["hypercache", "plan", "join", self._node.node_id, "--commit", "--wait"]
        words += ["--target", address]
        if self._access.tls_ca:
            words += ["--tls-ca", self._access.tls_ca]
        return shlex.join(words)
