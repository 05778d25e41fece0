"""The choice of the path, of the owners and of the round, each without a client around it."""

import random
from collections import Counter
from itertools import chain, groupby, pairwise

import pytest

from cluster.client.machine.direct.choice import (
    DIRECT_BYTES_MAX,
    REST_FIRST,
    REST_MAX,
    PathChoice,
    suits_direct_path,
)
from cluster.client.machine.direct.owners import SHORT_TURNS, STREAM_READS, OwnerChoice
from cluster.client.machine.direct.unsent import UnsentRounds
from cluster.client.machine.in_flight.requests import Requests
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import ReadOperation, WriteOperation
from cluster.client.machine.output import Actions
from cluster.client.machine.routing import Router
from cluster.core.backoff import RetryDelays
from cluster.core.owners.peer_latency import PERIOD_S
from cluster.core.types import Level
from tests.client.kit.fakes import ring_of, stamp_at

NODES = ("n1", "n2", "n3")


def owners_with(connected):
    router = Router()
    router.set_ring(ring_of(*NODES))
    pauses = RetryDelays(0.1, 1.0, random.Random(1))
    links = [ClientLink(node, pauses, node_id=node, bundle_bytes_max=1000) for node in connected]
    owners = OwnerChoice(router)
    owners.set_links(links)
    return owners


def rest_after_hand_over(choice):
    """Hand a call over to a coordinator; return how many calls then avoid the direct path."""
    choice.note_hand_over()
    return sum(not choice.choose_direct(0) for _ in range(2 * REST_MAX))


def test_a_shared_round_has_the_earliest_deadline_of_writes_and_the_latest_of_reads():
    owners = owners_with(NODES)
    unsent = UnsentRounds(owners, Requests(Actions(), 1))
    for key, deadline in ((b"a", 5.0), (b"b", 1.0), (b"c", 3.0)):
        write = WriteOperation(Level.QUORUM, deadline, [key], [b"\x01v"], 0)
        for operation in (write, ReadOperation(Level.QUORUM, deadline, [key])):
            unsent.add(operation, [0], owners.ways_of([key]))
    deadlines = []
    for round_ in unsent.in_order():
        round_.end_joining()
        round_.begin(1, lambda _: stamp_at(1))
        deadlines.append(round_.message(round_.way[0]).deadline)
    assert deadlines == [1.0, 5.0]


def test_rests_double_up_to_a_limit_and_halve_after_a_success():
    choice = PathChoice(Router(), always=False)
    rests = [rest_after_hand_over(choice) for _ in range(10)]
    assert rests[:3] == [0, REST_FIRST, 2 * REST_FIRST]
    assert rests[-2:] == [REST_MAX, REST_MAX]
    choice.note_success()
    assert rest_after_hand_over(choice) == REST_MAX // 2
    assert rest_after_hand_over(PathChoice(Router(), always=True)) == 0


def test_single_hand_overs_between_successes_start_no_rest():
    choice = PathChoice(Router(), always=False)
    for _ in range(5):
        assert rest_after_hand_over(choice) == 0
        choice.note_success()


def test_large_writes_and_writes_at_one_go_to_a_coordinator():
    def suits(level, size):
        write = WriteOperation(level, 1.0, [b"k"], [bytes(size)])
        return suits_direct_path(write, 2 * DIRECT_BYTES_MAX)

    assert suits(Level.QUORUM, DIRECT_BYTES_MAX)
    assert not suits(Level.QUORUM, DIRECT_BYTES_MAX + 1)
    assert not suits(Level.ONE, 1)


def test_a_key_has_a_way_only_if_all_its_owners_can_be_asked():
    assert owners_with(NODES).ways_of([b"k"])
    assert not owners_with(NODES[:2]).ways_of([b"k"])


def test_owners_take_turns_at_reads():
    owners = owners_with(NODES)
    [way] = owners.ways_of([b"k"])
    rounds = [owners.new_round((ReadOperation, Level.QUORUM, False), way, b"k") for _ in way]
    assert Counter(link for each in rounds for link in each.asked) == dict.fromkeys(way, 2)


def asked_by_reads(count, pause_s):
    """Return the owners that each of some sequential reads asks, after the first short turns."""
    owners, asked = owners_with(NODES), []
    [way] = owners.ways_of([b"k"])
    for number in range(SHORT_TURNS + count):
        round_ = owners.new_round((ReadOperation, Level.QUORUM, False), way, b"k")
        owners.note_single_read(number * pause_s)
        asked.append(frozenset(link.node_id for link in round_.asked))
    assert all(first != second for first, second in pairwise(asked[:SHORT_TURNS]))
    return asked[SHORT_TURNS:]


def test_quick_sequential_reads_stay_with_their_owners_for_a_turn():
    asked = asked_by_reads(1200, PERIOD_S / 99.5)
    lengths = [len([*turn]) for _, turn in groupby(asked)]
    assert lengths[: STREAM_READS - 1] == [1] * (STREAM_READS - 1)
    assert set(lengths[STREAM_READS:-1]) == {100}
    assert Counter(chain(*asked)) == pytest.approx(dict.fromkeys(NODES, 800), rel=0.05)


def test_rare_reads_ask_other_owners_each_time():
    assert all(first != second for first, second in pairwise(asked_by_reads(30, PERIOD_S / 5)))


def test_different_single_keys_share_a_round_until_it_leaves():
    owners = owners_with(NODES)
    unsent = UnsentRounds(owners, Requests(Actions(), 1))

    def read(key):
        unsent.add(ReadOperation(Level.QUORUM, 1.0, [key]), [0], owners.ways_of([key]))

    for key in (b"a", b"b", b"a"):
        read(key)
    unsent.remove(unsent.in_order()[-1])
    read(b"c")
    assert [each.keys for each in unsent.in_order()] == [{b"a", b"b"}, {b"c"}]
