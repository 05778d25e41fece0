"""Addresses that a node dials without success, and mistakes that keep it from finding its cluster.

`/readyz` and `status` show the addresses. Mistakes that will not go away by themselves are logged.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final

from cluster.core.membership.peer_directory import PeerDirectory
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS
from cluster.net.dial_causes import DialCause
from cluster.services.messages.peers import UnreachableAddress

ONE_WAY_MAX_S: Final = 5.0
"""How long other nodes may take to dial this node back."""


class DialFailures:
    """The addresses that do not answer or refuse this node, with the reason."""

    def __init__(self, log: Callable[[str, str], object]) -> None:
        """Start without failures; `log` takes the level and text of a log line."""
        self._log: Final = log
        self._silent: Final[dict[str, str]] = {}
        self._causes: Final[dict[str, DialCause]] = {}
        self._one_way_since = math.inf
        self._unheard: dict[str, str] = {}
        """This node's own address with the reason, if other nodes cannot dial it."""

    def __contains__(self, address: str) -> bool:
        """Whether an address is dialled without success."""
        return address in self._silent

    def fails(self, address: str, reason: str, cause: DialCause) -> None:
        """Note that an address does not answer, or refuses this node."""
        self._silent[address] = reason
        self._causes[address] = cause

    def succeeded(self, address: str) -> None:
        """Forget an address that answers, or is no longer dialled."""
        self._silent.pop(address, None)
        self._causes.pop(address, None)

    def leads_to_self(self, address: str, claimed_by: Sequence[str]) -> None:
        """Warn if other members advertise an address that leads to this node, mostly localhost."""
        if claimed_by:
            self._log(
                "warning",
                f"{', '.join(claimed_by)} cannot be reached: the address that it advertises, "
                f"{address}, leads to this node itself; start it with an --advertise address that "
                "other nodes can reach",
            )

    def check(self, members: PeerDirectory, now: float) -> None:
        """Log mistakes that may keep this node without a ring though no node refuses it.

        It is called every second.
        """
        if members.own_seeds and not members.dialled:
            seeds = ", ".join(members.own_seeds)
            self._log("warning", f"--seed {seeds} is this node itself: name another one")
        one_way = members.one_way
        if not one_way:
            self._one_way_since, self._unheard = math.inf, {}
        elif math.isinf(self._one_way_since):
            self._one_way_since = now
        elif now - self._one_way_since >= ONE_WAY_MAX_S:
            reason = (
                f"it is the address of this node, and {', '.join(one_way)} cannot connect to it: "
                "if the log here shows a refused handshake, fix that; otherwise check --advertise "
                "and firewalls"
            )
            self._unheard = {members.address: reason}
            self._log("warning", f"no connection to {members.address}: {reason}")

    def rows(self, members: PeerDirectory, *, has_ring: bool) -> tuple[UnreachableAddress, ...]:
        """Return the failures, one for each address.

        Those of this node's own address count only while it has no ring: later it may well be a
        seed of itself.
        """
        silent, seeds = dict(self._silent), members.seeds
        if not has_ring:
            silent |= dict.fromkeys(members.own_seeds, "it is this node itself") | self._unheard
        if unknown := members.members_at(UNKNOWN_ADDRESS):
            silent[UNKNOWN_ADDRESS] = (
                f"no --seed has led to {', '.join(unknown)} since the address of this node changed"
            )
        return tuple(
            UnreachableAddress(
                address, reason, address in seeds, self._causes.get(address, DialCause.OTHER)
            )
            for address, reason in silent.items()
        )
