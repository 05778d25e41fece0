"""Leaves a database to the nodes of release 0.10.0 for as long as one of them can lead it.

They cannot use a log, so converting it earlier would cut off their clients. A node without a Redis
port ignores requests to lead, as does one that is stopping. If all old nodes keep ignoring them,
the database is converted without them.
"""

from collections.abc import Callable
from typing import Final

from cluster.core.types import NodeId
from cluster.redis.core.ordered.runtime.flows import Flow
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.transactions import LeadInstead, Relayed

ASKED_S: Final = 0.3
"""How long an old node gets to take over, before the next one is asked."""
ROUND_REQUESTS_MIN: Final = 5
"""Each of two rounds asks all old nodes, with at least so many requests in total. The second one
also accepts a node that lacks Lua or has a lower `--value-max`."""


class OldLeaders:
    """Asks old nodes to lead one database.

    Attributes:
        ignored: the number of requests since the database last had a leader.
    """

    def __init__(self, scheduler: FlowScheduler, host: OrderedHost, database: int) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._database: Final = database
        self.ignored = 0

    def ask(self, named: NodeId, has_leader: Callable[[], object]) -> Flow[bool]:
        """Ask one to replace the node that the register names. Returns False if none is left."""
        host = self._host
        yield from self._scheduler.wait_for(
            lambda: host.old_peers() or all(each in host.reachable for each in host.members()),
            host.linking_until() - self._scheduler.now,
        )
        owners = host.owners(self._database).current
        nodes = sorted(host.old_peers(), key=lambda x: (x == named, x not in owners))
        rounds = self.ignored // max(len(nodes), ROUND_REQUESTS_MIN)
        if not nodes or rounds > 1:
            return False
        node = nodes[self.ignored % len(nodes)]
        self.ignored += 1
        request = (
            LeadInstead(0, False) if rounds else LeadInstead(host.limits.value_max, host.has_lua)
        )
        # The receiver replaces only the origin of a request, so it is sent in that node's name.
        host.outbox.send(node, self._database, Relayed(named, node, request))
        yield from self._scheduler.wait_for(has_leader, ASKED_S)
        return True
