"""Runs a scenario on real nodes in network namespaces; network faults apply to IP packets."""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path

import attrs
import trio

from chaos.errors import NotPossible
from chaos.processes.world import ProcessWorld
from chaos.runner.on_processes import flags_of
from cluster.client import connect
from cluster.launch import launch_cluster
from cluster.net.simulation.fault_rules import CLIENTS
from tests.hosts.network import open_network
from tests.hosts.router import KINDS

ROOT = Path(__file__).parents[2]
HORIZON_S = 600


class HostsWorld(ProcessWorld):
    """All clients share one host, so a fault that names one client affects them all."""

    def __init__(self, seed, local, nursery, folder, network):
        self.network = network
        self.addresses = local.addresses
        self._applied = {}
        """By id of a fault's tally: that tally, which keeps the id in use, and its links."""
        super().__init__(seed, local, nursery, folder)

    def connect(self, _name, *, timeout_s, near_s=None, **options):
        return connect(*self.addresses, **{"timeout": timeout_s, "near": near_s} | options)

    def _network_fault(self, rule):
        if rule.kind not in KINDS or rule.message:
            raise NotPossible(f"the router applies only {', '.join(KINDS)}, to all message types")
        sources, targets = (
            frozenset(name if name in self.nodes else CLIENTS for name in names)
            for names in (rule.sources, rule.targets)
        )
        # Each new client extends the fault, which must still apply only once to their shared host.
        _, applied = self._applied.setdefault(id(rule.tally), (rule.tally, set()))
        stops = ExitStack()
        for source, target in sorted(set(product(sources, targets)) - applied):
            applied.add((source, target))
            one = attrs.evolve(rule, sources=frozenset([source]), targets=frozenset([target]))
            stops.callback(self.network.add(one))
        return stops.close

    async def _keep_sampling(self):
        """Take no periodic samples: they would add to the traffic that cases measure."""

    async def _add_node(self, _node):
        raise NotPossible("the test bed has a fixed number of hosts")


@contextmanager
def open_hosts(count, folder, *, seed, commit=None, earlier=()):
    """Yield a network with a host per node. The `earlier` nodes, or all, run `commit`."""
    nodes = [f"n{number}" for number in range(1, count + 1)]
    if commit:
        files = subprocess.check_output(["git", "archive", commit, "actors", "cluster"], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", folder], input=files, check=True)
    with open_network(nodes, seed) as network:
        for node in nodes:
            is_earlier = commit and node in (earlier or nodes)
            (folder / f"{node}.source").symlink_to(folder if is_earlier else ROOT)
            (folder / f"{node}.net").symlink_to(network.namespaces[node])
        yield network


def launch_on_hosts(network, folder, options):
    command = (
        *("nsenter", f"--net={folder}/{{node}}.net", "env", f"PYTHONPATH={folder}/{{node}}.source"),
        *(sys.executable, "-P", "-m", "cluster.node"),
    )
    binds = [(f"{network.addresses[node]}:7946", "off") for node in network.namespaces]
    return launch_cluster(len(binds), options=options, command=command, binds=binds, log_dir=folder)


def run_on_hosts(scenario, folder, *, seed, **release):
    """Run a scenario and return its violations."""
    with open_hosts(scenario.nodes, folder, seed=seed, **release) as network:
        return trio.run(_run, scenario, folder, seed, network)


async def _run(scenario, folder, seed, network):
    options = flags_of({"virtual_nodes": 256, "insecure": True, **scenario.options})
    async with launch_on_hosts(network, folder, options) as local, trio.open_nursery() as nursery:
        world = HostsWorld(seed, local, nursery, folder, network)
        try:
            with trio.fail_after(HORIZON_S):
                await world.all_reached()
                await scenario.play(world)
                await world.take_samples()
            world.check_all()
        finally:
            world.close()
            nursery.cancel_scope.cancel()
    return list(world.violations)
