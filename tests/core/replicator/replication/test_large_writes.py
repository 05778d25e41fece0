"""Large writes are sent to the other owners before the local replicas are written."""

from cluster.core.messages.operations import Write
from cluster.core.replicator.replication.writes import LARGE_KEYS
from cluster.core.types import Level
from tests.core.replicator.replication.coordination import CLIENT, Cluster


def submit(cluster, number, keys):
    node = cluster.nodes["n1"]
    names = [b"%d of %d" % (at, number) for at in range(keys)]
    bodies = [b"\x01v"] * keys
    write = Write(number, Level.QUORUM, cluster.now + 2.0, names, bodies, 0)
    node.coordinator.submit(CLIENT, [write])
    return names


def test_others_are_asked_first_and_the_own_replicas_follow():
    cluster = Cluster()
    node = cluster.nodes["n1"]
    large = submit(cluster, 1, LARGE_KEYS)
    assert node.coordinator.flush(), "there is more to do"
    output = node.coordinator.output.take_effects()
    assert [(to, len(sent.keys)) for to, [sent] in output.sends.items()] == [
        ("n2", LARGE_KEYS),
        ("n3", LARGE_KEYS),
    ]
    assert node.table.get(large[0]) is None
    assert not node.coordinator.flush()
    assert None not in node.table.get_many(large)
    assert node.coordinator.output.take_effects() is None, "nothing is sent twice"


def test_small_ones_that_came_with_it_are_not_left_behind():
    cluster = Cluster(5)
    node = cluster.nodes["n1"]
    groups = node.coordinator.routes.groups_of([b"%d of 1" % at for at in range(1000)])
    sizes = {len(some) for some in groups.values()}
    assert min(sizes) < LARGE_KEYS <= max(sizes)
    keys = submit(cluster, 1, 1000)
    cluster.pump(node)
    cluster.run(0.1)
    assert len(cluster.replies) == 1
    for at, key in enumerate(keys):
        owners = cluster.view.owners_of(key)
        assert all(cluster.nodes[each].table.get(key) for each in owners), at


def test_a_large_write_back_that_ends_before_its_local_write_is_not_kept():
    cluster = Cluster()
    node = cluster.nodes["n1"]
    keys = [b"key %d" % at for at in range(LARGE_KEYS)]
    cluster.cut = {("n2", "n1")}
    cluster.write("n2", dict.fromkeys(keys, b"v"))
    cluster.run(3)
    cluster.cut = set()
    cluster.sent.clear()
    cluster.read("n1", keys, timeout_s=1.0)
    cluster._events.clear()
    ((_, owner, read),) = cluster.sent
    answer = cluster.nodes[owner].replica.read(read, same_ring=True)

    cluster.now += 1.0  # the answer and the deadline come in one batch
    node.coordinator.on_reply(owner, answer)
    node.coordinator.tick()
    cluster.pump(node)

    node.coordinator.check_invariants()
    assert node.coordinator.gauges()["rounds_write"] == 0
    assert all(node.coordinator.replicas.table.get(key) for key in keys)
