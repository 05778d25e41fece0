"""What an owner accepts from a client on the direct path, and how a coordinator continues it.

The nodes n1, n2 and n3 run in the boots 1000, 2000 and 3000. `refused == 0` means accepted.
"""

import pytest

from cluster.core.messages.operations import (
    Delete,
    DirectMissed,
    DirectRead,
    DirectWrite,
    FailureCode,
    Refused,
    Write,
    WriteReply,
    sum_of,
)
from cluster.core.replicator.requests.direct import AGE_MAX_MS, DirectOwner
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, client_boot, stamp
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.replication.coordination import CLIENT, START_MS, Cluster

BOOT = client_boot(CLIENT)
KEY, BODY = b"k", b"\x01v"


def owner_of(cluster, node_id="n1"):
    node = cluster.nodes[node_id]
    c = node.coordinator
    return DirectOwner(
        c.settings, c.time, c.clock, c.routes, c.replicas, c.output, c.counters, node.replica
    )


def stamp_in(cluster, ms=0, boot=BOOT):
    """Return the stamp that the client makes `ms` after the present time of the cluster."""
    return stamp((START_MS + int(cluster.now * 1000) + ms) << COUNTER_BITS, boot)


def write(cluster, record, *, key=KEY, session_id=CLIENT, same_ring=True, heard=0):
    """Send n1 a direct write with the id 5. `heard` is the sum of the client's known boots."""
    message = DirectWrite(5, cluster.now + 1, [key], [record], heard)
    return owner_of(cluster).serve(session_id, message, same_ring=same_ring)


def test_an_owner_merges_what_a_client_has_stamped_and_answers_what_it_holds():
    cluster = Cluster(3)
    record = rec.make(stamp_in(cluster), BODY)
    answer = write(cluster, record)
    assert (answer.round_id, answer.boot, answer.higher, answer.refused) == (5, 1000, [], 0)
    read = DirectRead(6, cluster.now + 1, [KEY, b"other"])
    answer = owner_of(cluster).serve(CLIENT, read, same_ring=True)
    assert answer.records == [record, None]
    older = rec.tombstone(stamp_in(cluster, -5))
    assert write(cluster, older).higher == [(0, rec.stamp_of(record))]


def test_boots_are_told_until_the_client_has_heard_them():
    cluster = Cluster(3)
    boots = write(cluster, rec.make(stamp_in(cluster), BODY)).boots
    assert boots == [("n2", 2000), ("n3", 3000)]
    heard = sum_of([*boots, ("n1", 1000)])
    assert write(cluster, rec.make(stamp_in(cluster), BODY), heard=heard).boots == []
    cluster.nodes["n1"].coordinator.learn_boot("n3", 9000)
    later = write(cluster, rec.make(stamp_in(cluster), BODY), heard=heard).boots
    assert later == [("n2", 2000), ("n3", 9000)]


BAD = {
    "the stamp of somebody else": (lambda c: rec.make(stamp_in(c, boot=BOOT + 1), BODY), "INVALID"),
    "a register": (lambda _: ballot(START_MS << COUNTER_BITS, BOOT) + BODY, "INVALID"),
    "what is gone": (
        lambda c: rec.expiry_marker(rec.make(stamp_in(c), BODY, START_MS * 2)),
        "INVALID",
    ),
    "half a record": (lambda _: b"half", "INVALID"),
    "an unknown encoding": (lambda c: stamp_in(c) + b"\x07v", "INVALID"),
    "a value that is too large": (
        lambda c: rec.make(stamp_in(c), b"\x01" + bytes(1001)),
        "INVALID",
    ),
    "a life of a thousand years": (lambda c: rec.make(stamp_in(c), BODY, START_MS * 20), "INVALID"),
    "a clock that is ahead": (lambda c: rec.make(stamp_in(c, 300), BODY), "CLOCK_SKEW"),
    "what is old": (lambda c: rec.make(stamp_in(c, -AGE_MAX_MS - 1), BODY), "CLOCK_SKEW"),
}


@pytest.mark.parametrize("what", BAD)
def test_an_invalid_direct_write_is_refused_and_counted(what):
    make, code = BAD[what]
    cluster = Cluster(3)
    answer = write(cluster, make(cluster))
    assert answer.refused == FailureCode[code]
    assert cluster.nodes["n1"].table.get(KEY) is None
    assert cluster.nodes["n1"].coordinator.counters.direct_refused == 1


def test_keys_and_rings_are_looked_at():
    cluster = Cluster(5)
    owner, soon = owner_of(cluster), cluster.now + 1
    foreign = next(b"%d" % n for n in range(100) if "n1" not in cluster.view.owners_of(b"%d" % n))
    for keys, code in (
        ([], "INVALID"),
        ([b""], "INVALID"),
        ([b"x" * 1025], "INVALID"),
        ([KEY, KEY], "INVALID"),
        ([foreign], "NOT_OWNER"),
    ):
        answer = owner.serve(CLIENT, DirectRead(1, soon, keys), same_ring=True)
        assert answer.refused == FailureCode[code], keys
    answer = owner.serve(CLIENT, DirectRead(1, soon, [KEY]), same_ring=False)
    assert answer.refused == FailureCode.NOT_OWNER
    assert owner.serve(CLIENT, DirectRead(1, cluster.now, [KEY]), same_ring=True) is None


def test_where_clients_have_to_wait_for_room_it_is_refused():
    cluster = Cluster(3)
    replicas = cluster.nodes["n1"].coordinator.replicas
    replicas.memory_limit = MemoryLimit(replicas.table, 1000, evicts=True)
    answers = [
        write(cluster, rec.make(stamp_in(cluster), BODY + bytes(100)), key=b"%d" % number).refused
        for number in range(9)
    ]
    assert answers[0] == 0
    assert answers[-1] == FailureCode.FULL
    assert write(cluster, rec.make(stamp_in(cluster, 1), BODY), key=b"0").refused == 0


def test_a_write_that_a_client_reports_as_missed_is_kept_for_the_owner():
    cluster = Cluster(3)
    record = rec.make(stamp_in(cluster), BODY)
    write(cluster, record)
    missed = DirectMissed([KEY, b"not there"], ["n3", "n1", "nobody"])
    owner_of(cluster).report_missed(missed, same_ring=True)
    cluster.pump(cluster.nodes["n1"])
    assert cluster.missed == [("n3", [KEY], [record])]


# --------------------------------------------------------------------------- going on


def continue_at_n2(cluster, *tried, request=None, ttl_ms=0):
    """Let n2 continue request 9, for which the client has tried these stamps; return the reply."""
    deadline = cluster.now + 2
    request = request or Write(
        9, Level.QUORUM, deadline, [KEY], [BODY], ttl_ms, tried=b"".join(tried)
    )
    cluster.submit("n2", request)
    cluster.run(0.5)
    return cluster.reply(request.request_id)


def test_a_coordinator_goes_on_with_the_stamp_that_an_owner_has_taken():
    cluster = Cluster(3)
    tried = stamp_in(cluster)
    record = rec.make(tried, BODY, START_MS + int(cluster.now * 1000) + 60_000)
    write(cluster, record)
    answer = continue_at_n2(cluster, stamp_in(cluster, -1), tried, ttl_ms=60_000)
    assert isinstance(answer, WriteReply)
    assert (answer.stamp, answer.restamped) == (tried, [])
    assert set(cluster.held(KEY).values()) == {record}, "nobody can tell who coordinated it"
    assert cluster.nodes["n2"].coordinator.counters.direct_taken_over == 1


def test_only_the_keys_of_a_handed_over_batch_that_lack_owners_fail_and_do_so_at_once():
    cluster = Cluster(5)
    coordinator = cluster.nodes["n2"].coordinator
    unreachable = ("n1", "n3")
    for node in unreachable:
        coordinator.peer_down(node)
    keys = [b"k%d" % number for number in range(30)]
    lacking = {
        index
        for group, indices in coordinator.routes.groups_of(keys).items()
        if set(coordinator.routes.route(group).owners).issuperset(unreachable)
        for index in indices
    }
    assert 0 < len(lacking) < len(keys)
    request = Delete(9, Level.QUORUM, cluster.now + 2, keys, tried=stamp_in(cluster))
    failures = continue_at_n2(cluster, request=request).failures
    assert {each.index for each in failures} == lacking
    assert {each.code for each in failures} == {FailureCode.UNAVAILABLE}


def test_a_delete_goes_on_too():
    cluster = Cluster(3)
    tried = stamp_in(cluster)
    answer = continue_at_n2(
        cluster, request=Delete(9, Level.QUORUM, cluster.now + 2, [KEY], tried=tried)
    )
    assert answer.stamp == tried
    assert set(cluster.held(KEY).values()) == {rec.tombstone(tried)}


def test_a_coordinator_whose_clock_is_behind_does_not_write_below_what_an_owner_has_taken():
    cluster = Cluster(3)
    cluster.nodes["n2"].skew_ms = -400
    tried = stamp_in(cluster)
    assert write(cluster, rec.make(tried, BODY)).refused == 0
    answer = continue_at_n2(cluster, tried)
    assert (answer.stamp, answer.restamped) == (tried, [])
    assert set(cluster.held(KEY).values()) == {rec.make(tried, BODY)}


@pytest.mark.parametrize("ms", [-70_000, 1_000])
def test_a_stamp_far_from_the_clock_is_neither_continued_nor_replaced(ms):
    cluster = Cluster(3)
    answer = continue_at_n2(cluster, stamp_in(cluster, ms))
    assert answer.code is FailureCode.TIMEOUT
    assert set(cluster.held(KEY).values()) == {None}


def test_the_stamp_of_another_client_is_not_taken_over():
    cluster = Cluster(3)
    answer = continue_at_n2(cluster, stamp_in(cluster, boot=client_boot(CLIENT + 4)))
    assert answer.code is FailureCode.TIMEOUT
    assert set(cluster.held(KEY).values()) == {None}


def test_a_batch_goes_on_as_one_though_owners_hold_something_newer_of_a_key():
    cluster, keys = Cluster(3), [b"a", b"b", b"c"]
    tried, newer = stamp_in(cluster), stamp_in(cluster, 50)
    write(cluster, rec.make(tried, BODY), key=b"a")
    for node in ("n1", "n3"):
        cluster.nodes[node].table.apply(b"b", rec.make(newer, BODY))
    request = Write(9, Level.QUORUM, cluster.now + 2, keys, [BODY] * 3, tried=tried)
    answer = continue_at_n2(cluster, request=request)
    [(index, again)] = answer.restamped
    assert (answer.stamp, index) == (tried, 1)
    assert again > newer
    for key, last in zip(keys, (tried, again, tried), strict=True):
        assert set(cluster.held(key).values()) == {rec.make(last, BODY)}


@pytest.mark.parametrize("tried", [bytes(15), bytes(80), b"\xff" * 16])
def test_a_request_with_an_invalid_tried_stamp_is_refused(tried):
    cluster = Cluster(3)
    request = Delete(9, Level.QUORUM, cluster.now + 2, [KEY], tried=tried)
    answer = continue_at_n2(cluster, request=request)
    assert isinstance(answer, Refused)
    assert answer.code is FailureCode.INVALID


def test_a_write_that_may_have_been_taken_does_not_fail_as_if_nothing_was_done():
    cluster = Cluster(3)
    cluster.drop = 1.0
    continue_at_n2(cluster, stamp_in(cluster))
    for other in ("n1", "n3"):
        cluster.nodes["n2"].coordinator.peer_down(other)
    cluster.run(0.5)
    assert cluster.reply(9) is None, "others may come back"
    cluster.run(3.0)
    assert cluster.reply(9).code is FailureCode.TIMEOUT


def test_an_owner_refuses_the_guess_of_a_client_while_another_owner_recovers():
    cluster = Cluster(3)
    cluster.nodes["n1"].coordinator.set_recovering("n3", (1 << 256) - 1)
    assert write(cluster, rec.make(stamp_in(cluster), BODY)).refused == FailureCode.WARMING
    assert set(cluster.held(KEY).values()) == {None}
