"""The ordinary conditions in which every runbook has to work."""

from itertools import combinations, count

import trio

from chaos.simulated.watch import void_members
from cluster.errors import ClusterError
from tests.runbooks.deployment import CLIENTS, MEMBERS, OPERATOR, SPARE
from tests.runbooks.runbooks import drain

NODES = (*MEMBERS, SPARE)


class Healthy:
    """Nearby, idle nodes with free memory. Each other condition changes one aspect of this."""

    options = {}  # noqa: RUF012 - never changed
    flags = ()
    """Flags that the manual tells operators to pass in this condition."""
    targets = ("n3", "n1", "n2", "n4")
    """The nodes that the operator names. The first is the one that fails in some cells."""

    evicted_share_max = 0.0
    findings = ()
    possible_findings = ()
    """The checks for which `doctor` must have advice, and those for which it may."""

    def shape_network(self, cluster):
        """Called before any node starts."""

    def start_load(self, deployment):
        """Called once the empty cluster is ready."""

    async def develop(self, deployment):
        """Called once the data is loaded. It has to revoke the sessions."""
        await deployment.revoke_sessions()


class VoidMember(Healthy):
    """The disk of n3 is full. It is excluded, and its journal still holds the revoked sessions."""

    options = {"tombstone_max_bytes": 64 << 10}  # noqa: RUF012
    findings = ("nodes are ready", "disks keep what nodes hold", "all members hold copies")

    async def develop(self, deployment):
        self._repair_disk = deployment.fill_disk("n3")
        await trio.sleep(45)
        await deployment.revoke_sessions()
        async with deployment.client() as cache:
            await cache.delete_many(map(str, range(1000)))
        with trio.fail_after(300):
            while void_members(deployment.cluster) != {"n3"}:  # noqa: ASYNC110 - virtual time
                await trio.sleep(1)
        await trio.sleep(120)  # the others purge their tombstones
        assert void_members(deployment.cluster) == {"n3"}
        assert await deployment.cluster.ask("n1", "record", key="revoked:0") is None

    async def remove_cause(self, deployment):
        self._repair_disk()
        with trio.fail_after(600):
            while void_members(deployment.cluster):  # noqa: ASYNC110 - virtual time
                await trio.sleep(1)
        await deployment.wait_until_ready("n3")


class FullCache(Healthy):
    """Every node evicts keys, but not those that the application reads often."""

    options = {"memory_max_bytes": 1 << 20, "value_max_bytes": 64 << 10}  # noqa: RUF012
    evicted_share_max = 0.1
    findings = ("there is memory for all values",)

    async def develop(self, deployment):
        async with deployment.client() as cache:
            for batch in range(20):
                await cache.set_many({f"page:{batch}:{n}": "x" * 1000 for n in range(75)})
                await cache.get_many(deployment.values)
                await trio.sleep(0.3)
        await deployment.revoke_sessions()
        for life in deployment.cluster.lives.values():
            assert life.counter("hypercache_dist_evicted_total") > 0

    async def remove_cause(self, deployment):
        deployment.options["memory_max_bytes"] *= 2
        await drain(deployment)


class DistantRegions(Healthy):
    """Each node is in its own region, 220 ms from the others. The operator is next to n1.

    The simulation does not encrypt, so the two round trips that TLS and the websocket upgrade add
    to a new connection are waited for. `tests/hosts` restarts such a cluster with real TLS.
    """

    ROUND_TRIP_S = 0.22
    options = {"probe_timeout_s": 1.0, "probe_interval_s": 2.0, "request_timeout_s": 10.0}  # noqa: RUF012
    flags = ("--timeout", "4.4s")
    findings = ("nodes are close to each other", "nodes answer quickly")
    regions = (("n1", OPERATOR, *CLIENTS), *((each,) for each in NODES[1:]))

    def shape_network(self, cluster):
        network, one_way_s = cluster.network, self.ROUND_TRIP_S / 2
        for one, other in combinations(self.regions, 2):
            network.faults.delay(one, other, one_way_s, one_way_s)
            network.faults.delay(other, one, one_way_s, one_way_s)
        open_at_once = network.open

        def open_with_tls(dialler, address, dial):
            is_distant = network.faults.path(dialler.host, address.partition(":")[0]).delays
            wait_s = 2 * self.ROUND_TRIP_S if is_distant else 0
            network.call_later(wait_s, lambda: open_at_once(dialler, address, dial))

        network.open = open_with_tls


class OneDistantNode(DistantRegions):
    """Only n4 is in another region, so a quorum answers long before it does."""

    regions = (("n1", "n2", "n3", SPARE, OPERATOR, *CLIENTS), ("n4",))


class BusyNodes(Healthy):
    """Clients keep the processors of all members busy."""

    findings = ("nodes do not stall",)  # only real nodes measure their CPU time
    possible_findings = (
        "clients reach every member",  # its advice allows for a stall
        "probes are answered in time",
        "nodes answer quickly",
    )

    def start_load(self, deployment):
        for name in NODES:
            deployment.cluster.network.processor(name).share = 0.01
        for number in range(4):
            deployment.nursery.start_soon(self._keep_busy, deployment, f"load-{number}")

    async def _keep_busy(self, deployment, prefix):
        async with deployment.client() as cache:
            for number in count():
                try:
                    await cache.set(f"{prefix}:{number % 20}", number)
                except ClusterError as error:
                    deployment.failed_calls.append(error)

    async def develop(self, deployment):
        processors = [deployment.cluster.network.processor(name) for name in MEMBERS]
        before_s = [each.worked_s for each in processors]
        await trio.sleep(5)
        for each, worked_s in zip(processors, before_s, strict=True):
            assert each.worked_s - worked_s > 0.6 * 5 * each.share
        await deployment.revoke_sessions()


class OneAddress(Healthy):
    """The operator reaches only n1, as through a tunnel."""

    targets = ("n1",)

    def shape_network(self, cluster):
        cluster.network.faults.partition(OPERATOR, NODES[1:])


class DistantTunnel(DistantRegions):
    """The operator is in yet another region, and reaches only n1."""

    regions = ((OPERATOR,), ("n1", *CLIENTS), *((each,) for each in NODES[1:]))
    targets = ("n1",)

    def shape_network(self, cluster):
        super().shape_network(cluster)
        cluster.network.faults.partition(OPERATOR, NODES[1:])


class DefaultTimeout(DistantTunnel):
    """The operator has not raised `--timeout` for the distance."""

    flags = ()

    async def remove_cause(self, _deployment):
        self.flags = DistantTunnel.flags


CONDITIONS = {
    "healthy": Healthy,
    "void_member": VoidMember,
    "full_cache": FullCache,
    "distant_regions": DistantRegions,
    "one_distant_node": OneDistantNode,
    "busy_nodes": BusyNodes,
    "one_address": OneAddress,
    "distant_tunnel": DistantTunnel,
    "default_timeout": DefaultTimeout,
}
