"""Checks of `hypercache doctor` for distant nodes and slow links.

Distance delays every probe, so it shows in the shortest round trip, as does a steady queue. Only
probes behind large messages prove a slow link. A busy node can cause both, so it is not judged.
"""

from collections.abc import Iterator
from typing import Final

from cluster.core.telemetry.recent import QUEUED_PROBES_S
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import age_text
from cluster.management.diagnosis.situation import Situation

QUEUED_PROBES_MIN: Final = 5
GUIDE: Final = "docs/operating/deploy.md#network"


def check_network(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module; only those that find something have a finding."""
    # Retransmissions can delay several probes in a row, which then looks like distance.
    lossy = [set(place.nodes) for place in situation.late_places]
    distant = {
        link: seconds
        for link, seconds in situation.distant_links.items()
        if not any(nodes <= set(link) for nodes in lossy)
    }
    if distant:
        in_all = set.intersection(*map(set, distant))
        place = f"to {min(in_all)}" if len(in_all) == 1 else "between nodes"
        yield judged(
            Check.DISTANCE,
            named(f"{a} to {b}: {s * 1000:.0f} ms round trip" for (a, b), s in distant.items()),
            "check whether these links lack bandwidth, and their routes; if the distance is "
            f"intended, adapt the timeouts ({GUIDE}); do not restart any node",
            headline=f"Round trips {place} are long",
            is_warning=True,
        ).about(sorted(in_all or set[str]().union(*distant)))
    queued = situation.by_link("member_recent_queued_probes", sum)
    slow = {" and ".join(link): link for link, n in queued.items() if n >= QUEUED_PROBES_MIN}
    if slow:
        span = age_text(QUEUED_PROBES_S)
        yield judged(
            Check.BANDWIDTH,
            named(
                f"{queued[link]:.0f} probes between {ends} waited behind large messages in {span}"
                for ends, link in slow.items()
            ),
            f"add bandwidth, or use smaller or compressed values ({GUIDE}); do not restart any "
            "node",
            headline=f"Bandwidth is too low between {named(slow, ', and between ')}",
            is_warning=True,
        ).about(node for link in slow.values() for node in link)
