"""Options for failure detection."""

from typing import ClassVar

import attrs

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.parsing.option_table import count, option, seconds
from cluster.parsing.values import NEVER, between, duration_s, either, one_of


@attrs.frozen(kw_only=True, slots=False)
class MembershipOptions:
    """How this node probes other members."""

    TITLE: ClassVar[str] = "Failure detection"

    membership: str = option(
        "membership",
        one_of("swim", "static"),
        "NAME",
        "swim",
        "failure detector: swim (probes) or static (connection state)",
    )
    """With `swim`, members probe each other, and requests avoid a member that no prober can reach.
    With `static`, every connected member counts as alive. Use the same on all nodes; otherwise
    those with `static` are simply never suspected."""

    probe_interval_s: float = seconds(
        "probe-interval", "50ms", "1m", "1s", "interval between probes of other members"
    )
    """An unreachable member is suspected after at most as many intervals as there are members, and
    usually far sooner. It is declared dead at least four intervals later."""

    probe_timeout_s: float = seconds(
        "probe-timeout",
        "10ms",
        "1m",
        "500ms",
        "time to wait for a probe reply before asking other members to probe",
    )
    """A member is suspected after twice this time. It must not exceed `--probe-interval`."""

    probe_sample: int = count(
        "probe-sample",
        "0",
        str(MEMBERS_MAX),
        "0",
        "number of random members to probe per interval; 0: one, round-robin",
    )
    """A member is never suspected just because it was not probed."""

    remove_dead_after_s: float | None = option(
        "remove-dead-after",
        either(NEVER, between(duration_s, "1m", "365d")),
        "DURATION",
        "never",
        "remove members that were unreachable for this long, unless data would be lost",
    )
    """Other nodes take over its replicas, and it does not rejoin the ring automatically. Choose a
    time longer than any expected machine repair."""
