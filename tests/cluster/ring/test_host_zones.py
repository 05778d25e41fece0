"""Nodes without `--zone` that share a host do not hold the same keys."""

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.core.ring.host_zones import with_host_zones
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember, RingSpec
from tests.cluster.kit.memory_cluster import empty_cluster
from tests.cluster.kit.ring_changes import ring_of

HOSTS = {"n1": "a", "n2": "b", "n3": "c", "n4": "a", "n5": "b"}


def members_at(*hosts):
    return [RingMember(f"n{at}", f"{host}:{at}") for at, host in enumerate(hosts, start=1)]


@pytest.mark.parametrize("hosts", ["aaaa", "aaab", "abcd"])
def test_there_are_no_host_zones_without_enough_hosts_or_a_shared_one(hosts):
    assert list(with_host_zones(members_at(*hosts), 3)) == members_at(*hosts)


def test_explicit_zones_and_existing_rings_are_left_alone():
    members = members_at(*"abcad")
    assert list(with_host_zones(members, 3, before=members[:4])) == members
    members[0] = attrs.evolve(members[0], zone="east")
    assert list(with_host_zones(members, 3)) == members


def test_any_host_makes_a_valid_zone_that_is_sent_with_the_ring():
    members = members_at("[fe80::1%eth0]", "x" * 200, "x" * 201, "X" * 200)
    ring = RingView(1, with_host_zones(members, 3), 256, 3)
    assert not any({"n2", "n4"} <= set(row) for row in ring.table.rows)
    assert RingSpec.from_wire(ring.without_addresses().as_wire()).digest == ring.digest


async def start(cluster, name, **options):
    """Start a node that advertises a port of its own on a shared host."""
    await cluster.start(name, seeds=("n1",), advertise=f"{HOSTS[name]}:{name[1]}", **options)


def share_hosts(network):
    open_directly = network.open

    def open_forwarded(dialler, address, dial):
        host, _, port = address.partition(":")
        open_directly(dialler, f"n{port}:7946" if host in HOSTS.values() else address, dial)

    network.open = open_forwarded


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("founders", [3, 4, 5])
async def test_founders_and_joiners_keep_replicas_on_different_hosts(founders):
    async with empty_cluster() as cluster:
        share_hosts(cluster.network)
        for at, name in enumerate(HOSTS):
            options = {"bootstrap_expect": founders} if at < founders else {"join": True}
            await start(cluster, name, **options)
            await trio.sleep(5)
        ring = await ring_of(cluster, "n1")
        assert [each.id for each in ring.members] == list(HOSTS)
        assert all({HOSTS[node] for node in row} == set("abc") for row in ring.table.rows)
        assert not cluster.logged("is configured for weight")
