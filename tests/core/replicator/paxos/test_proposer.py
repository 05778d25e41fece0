"""Operations at level LINEARIZABLE on whole coordinators: queues of each key, rounds and timers.

A message takes 1 ms, so a round takes 0.002 s.
"""

import itertools

import pytest

from cluster.core.messages.operations import AtomicKind, AtomicReply, FailureCode, Refused
from cluster.core.messages.paxos import RegisterPrepare
from cluster.core.replicator.paxos import open_steps
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, hlc_of, is_ballot, stamp
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.storage.memory.limit import make_memory_limit
from cluster.core.types import COUNTER_BITS, SUCCESSOR_MAX_MS, Level
from tests.core.replicator.paxos.world import RegisterCluster
from tests.core.replicator.replication.coordination import START_MS, change_settings

KEY = b"key"
ONE = body_of_integer(1)
LINEARIZABLE = Level.LINEARIZABLE


def increment(cluster, node, keys=(KEY,), **options):
    return cluster.atomic(node, AtomicKind.INCREMENT, list(keys), [ONE] * len(keys), **options)


def read(cluster, node, keys=(KEY,)):
    request = cluster.read(node, list(keys), LINEARIZABLE)
    cluster.run(1.0)
    return cluster.reply(request).records


def value(record):
    return integer_of_body(rec.body_of(record)) if record else None


def last_reply_at(cluster):
    at, _ = cluster.replies[-1]
    return at


def total(cluster, name):
    return sum(getattr(node.coordinator.counters, name) for node in cluster.nodes.values())


# --------------------------------------------------------------------------- rounds and lines


@pytest.mark.slow
def test_the_first_write_takes_two_rounds_the_next_ones_take_one():
    cluster = RegisterCluster()
    took = []
    for _ in range(3):
        began = cluster.now
        request = increment(cluster, "n1")
        cluster.run(0.1)
        took.append(next(at for at, r in cluster.replies if r.request_id == request) - began)
    assert took == pytest.approx([0.004, 0.002, 0.002])
    began = cluster.now
    read(cluster, "n2")
    assert last_reply_at(cluster) - began == pytest.approx(0.002)


@pytest.mark.slow
def test_a_counter_that_never_rests_keeps_up_with_the_clock():
    """A successor's stamp is one step above the last one, whatever the time.

    Without a limit, the stamps of a busy counter would fall behind the clock until other owners
    refuse them as too old.
    """
    cluster, behind_ms = RegisterCluster(), 0
    times = 3 * 3600 // 5
    for _ in range(times):
        increment(cluster, "n1")
        cluster.run(5.0)
        newest = hlc_of(cluster.nodes["n1"].table.get(KEY)) >> COUNTER_BITS
        behind_ms = max(behind_ms, cluster.wall_ms(cluster.nodes["n1"]) - newest)
    assert all(isinstance(reply, AtomicReply) for _, reply in cluster.replies)
    assert value(read(cluster, "n2")[0]) == times
    assert behind_ms <= SUCCESSOR_MAX_MS + 5_000
    assert total(cluster, "register_successors") > times / 2


def asked(cluster):
    return [to for _, to, (_, message) in cluster.sent if isinstance(message, RegisterPrepare)]


@pytest.mark.slow
def test_a_read_asks_no_more_owners_than_it_needs():
    cluster = RegisterCluster()
    increment(cluster, "n1")
    cluster.run(0.1)
    turns = []
    for _ in range(2):
        cluster.sent.clear()
        assert value(read(cluster, "n1")[0]) == 1
        turns += asked(cluster)
    assert turns == ["n2", "n2"], "the one that has accepted the latest write, too"


@pytest.mark.slow
def test_a_read_asks_the_other_owners_at_once_if_the_first_do_not_agree():
    cluster = RegisterCluster()
    increment(cluster, "n1")
    cluster.run(0.1)
    for behind in ("n2", "n3"):
        held = cluster.nodes[behind].table.get(KEY)
        cluster.nodes[behind].table.remove(KEY)
        began = cluster.now
        assert value(read(cluster, "n1")[0]) == 1
        assert last_reply_at(cluster) - began < 0.01
        cluster.nodes[behind].table.apply(KEY, held)


@pytest.mark.slow
def test_a_read_asks_the_other_owners_when_the_first_take_long():
    cluster = RegisterCluster()
    increment(cluster, "n1")
    cluster.run(0.1)
    cluster.cut, took = {("n1", "n2")}, []
    for _ in range(2):
        began = cluster.now
        assert value(read(cluster, "n1")[0]) == 1
        took.append(last_reply_at(cluster) - began)
    assert 0.003 < max(took) < 0.06, "one of them has asked the silent one first"


@pytest.mark.slow
def test_queued_operations_on_a_key_share_rounds():
    cluster = RegisterCluster()
    requests = [increment(cluster, "n1") for _ in range(600)]
    cluster.run(0.1)
    sums = [value(cluster.reply(request).records[0]) for request in requests]
    assert sums == list(range(1, 601))
    stamps = [cluster.reply(request).stamps[0] for request in requests]
    assert stamps == sorted(set(stamps))
    assert total(cluster, "rounds") == 6, "a prepare; 1, 256, 256 and 87 steps; one for the third"


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, 5])
def test_many_clients_of_many_coordinators_count_without_a_doubt(nodes):
    """No increment may end with an unknown outcome, though the coordinators block each other."""
    cluster = RegisterCluster(nodes, seed=1)
    cluster.delay_s = (0.0005, 0.002)
    names, left = itertools.cycle(cluster.nodes), 500

    def go_on(_=None):
        nonlocal left
        if left:
            left -= 1
            cluster.at(cluster.now, lambda: increment(cluster, next(names)))

    cluster.on_reply = go_on
    for _ in range(30):
        go_on()
    cluster.run(10.0)
    replies = [reply for _, reply in cluster.replies]
    assert all(isinstance(reply, AtomicReply) for reply in replies)
    assert sorted(value(reply.records[0]) for reply in replies) == list(range(1, 501))
    assert total(cluster, "register_unknown") == 0 < total(cluster, "register_duels")


@pytest.mark.slow
@pytest.mark.parametrize("is_known", [True, False])
def test_coordinators_that_duel_need_no_owner_that_is_gone(is_known):
    """If one owner refuses and another one is silent, the coordinator tries a higher ballot."""
    cluster = RegisterCluster(seed=1)
    cluster.cut = {pair for pair in itertools.permutations(cluster.nodes, 2) if "n3" in pair}
    for node in (cluster.nodes["n1"], cluster.nodes["n2"]):
        if is_known:
            node.coordinator.peer_down("n3")
    requests = []
    for _ in range(50):
        requests += [increment(cluster, "n1"), increment(cluster, "n2")]
        cluster.run(0.01)
    cluster.run(1.0)
    assert total(cluster, "register_duels") > 5
    sums = sorted(value(cluster.reply(request).records[0]) for request in requests)
    assert sums == list(range(1, 101))


@pytest.mark.slow
def test_keys_of_one_request_that_have_other_owners():
    cluster = RegisterCluster(5)
    keys = [b"k%d" % number for number in range(40)]
    assert len(cluster.nodes["n1"].coordinator.routes.groups_of(keys)) > 5
    request = increment(cluster, "n1", keys)
    cluster.run(0.1)
    assert [value(each) for each in cluster.reply(request).records] == [1] * 40
    assert [value(each) for each in read(cluster, "n5", keys)] == [1] * 40


@pytest.mark.slow
def test_answers_that_are_cut_at_different_places_leave_no_key_out():
    cluster = RegisterCluster(5)
    for name in ("n2", "n3", "n4", "n5"):
        change_settings(cluster.nodes[name].coordinator, reply_bytes_max=300)
    keys = [k for k in (b"k%d" % n for n in range(200)) if "n1" not in cluster.view.owners_of(k)]
    groups = cluster.nodes["n1"].coordinator.routes.groups_of(keys)
    keys = [keys[at] for at in max(groups.values(), key=len)]
    assert len(keys) > 8
    for number, node in enumerate(cluster.view.owners_of(keys[0])):
        for at, key in enumerate(keys):  # each owner has the old, large record of other keys
            is_old = at % 3 == number
            held = (
                ballot(STRIDE, 1) + b"\x01" + b"x" * 150 if is_old else ballot(9 * STRIDE, 1) + ONE
            )
            cluster.nodes[node].table.apply(key, held)
    began = cluster.now
    assert [value(each) for each in read(cluster, "n1", keys)] == [1] * len(keys)
    assert last_reply_at(cluster) - began < 0.15, "nobody waits for a repetition"


# --------------------------------------------------------------------------- what fails


@pytest.mark.slow
def test_without_a_quorum_of_promises_nothing_is_done():
    cluster = RegisterCluster()
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    first = increment(cluster, "n1", timeout_s=1.0)
    waits = increment(cluster, "n1", timeout_s=0.5)
    cluster.run(2.0)
    for request, text in (
        (first, "1 of 3"),
        (waits, "timed out due to contention on the same key"),
    ):
        reply = cluster.reply(request)
        assert reply.code is FailureCode.UNAVAILABLE
        assert text in reply.message
        assert "nothing was done" in reply.message
    cluster.cut = set()
    assert read(cluster, "n1") == [None]


@pytest.mark.slow
def test_an_unanswered_proposal_times_out_but_may_take_effect():
    cluster = RegisterCluster()
    increment(cluster, "n1")
    cluster.run(0.1)
    cluster.cut = {("n2", "n1"), ("n3", "n1")}
    request = increment(cluster, "n1", timeout_s=0.5)
    cluster.run(1.0)
    assert cluster.reply(request).code is FailureCode.TIMEOUT
    cluster.cut = set()
    assert [value(each) for each in read(cluster, "n2")] == [2], "they had it"


@pytest.mark.slow
def test_an_owner_that_was_recovering_is_asked_again():
    """Its first accept had no vote; now it votes, and another owner is unreachable."""
    cluster = RegisterCluster()
    increment(cluster, "n1")
    cluster.run(0.1)
    cluster.restart("n3")
    cluster.cut = {("n1", "n2"), ("n2", "n1")}
    request = increment(cluster, "n1")
    cluster.run(1.0)
    assert cluster.nodes["n1"].coordinator.counters.acks_warming
    assert value(cluster.reply(request).records[0]) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "body", "name"),
    [
        (AtomicKind.ADD, b"\x01v", "add"),
        (AtomicKind.REPLACE, b"\x01v", "replace"),
        (AtomicKind.DELETE, b"", "delete"),
        (AtomicKind.INCREMENT, ONE, "incr"),
    ],
)
def test_an_error_names_the_operation_as_its_caller_does(kind, body, name):
    cluster = RegisterCluster()
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    requests = [cluster.atomic("n1", kind, [KEY], [body] if body else [], timeout_s=0.5)]
    cluster.run(1.0)
    for other in ("n2", "n3"):
        cluster.nodes["n1"].coordinator.peer_down(other)
    requests.append(cluster.atomic("n1", kind, [KEY], [body] if body else []))
    cluster.run(1.0)
    for request in requests:
        assert cluster.reply(request).message.startswith(f"{name} at LINEARIZABLE")


@pytest.mark.slow
def test_incr_says_what_is_held_instead_and_what_to_do():
    cluster = RegisterCluster()
    cluster.write("n1", {KEY: b"five"})
    cluster.run(1.0)
    request = increment(cluster, "n1")
    cluster.run(1.0)
    reply = cluster.reply(request)
    assert reply.code is FailureCode.WRONG_VALUE
    assert all(each in reply.message for each in ("incr", "bytes"))
    assert "nothing was changed" in reply.message


def test_owners_without_memory_are_named():
    cluster = RegisterCluster()
    for name in ("n2", "n3"):
        node = cluster.nodes[name]
        node.table.apply(
            b"other", rec.make(stamp(START_MS << COUNTER_BITS, 1), b"\x01" + b"x" * 900)
        )
        node.coordinator.replicas.memory_limit = make_memory_limit(node.table, 1000, evicts=False)
    request = increment(cluster, "n1", timeout_s=1.0)
    cluster.run(2.0)
    reply = cluster.reply(request)
    assert isinstance(reply, Refused)
    assert "n2 refused: FULL, n3 refused: FULL" in reply.message


def test_a_full_coordinator_says_so_if_a_second_owner_is_full():
    cluster = RegisterCluster()
    for node in (cluster.nodes["n1"], cluster.nodes["n2"]):
        node.coordinator.replicas.memory_limit = make_memory_limit(node.table, 1000, evicts=False)
    written = cluster.write("n1", {b"k": b"v" * 900}, LINEARIZABLE)
    cluster.run(0.01)
    reply = cluster.reply(written)
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.FULL
    assert "n1 is full" in reply.message


@pytest.mark.slow
def test_a_completed_operation_does_not_fail_for_lack_of_room_in_the_reply():
    class Small(RegisterCluster):
        settings = {"reply_bytes_max": 100}  # noqa: RUF012 - read only

    cluster, keys = Small(), [b"k%d" % number for number in range(20)]
    request = increment(cluster, "n1", keys)
    cluster.run(0.1)
    assert cluster.reply(request).failures == []
    assert all(cluster.reply(request).stamps)
    bodies = [b"\x01" + b"x" * 90] * 20
    request = cluster.atomic("n1", AtomicKind.REPLACE, keys, bodies)
    cluster.run(0.1)
    assert cluster.reply(request).failures == []
    request = cluster.atomic("n1", AtomicKind.ADD, keys, bodies)
    cluster.run(0.1)
    assert {f.code for f in cluster.reply(request).failures} == {FailureCode.OVERLOADED}
    assert not any(cluster.reply(request).stamps), "nothing was done"


# --------------------------------------------------------------------------- ordinary records


@pytest.mark.slow
def test_a_read_does_not_tell_what_nobody_chose():
    """n2 is about to write a value made from its own replica, which would replace that of n3."""
    cluster = RegisterCluster()
    for number, name in enumerate(("n1", "n2"), 1):
        old = rec.make(stamp((START_MS << COUNTER_BITS) + number, number), body_of_integer(number))
        cluster.nodes[name].table.apply(KEY, old)
        cluster.nodes[name].coordinator.acceptor.prepare(
            KEY, ballot((START_MS << COUNTER_BITS) + 9, 2)
        )
    stray = rec.make(ballot(START_MS << COUNTER_BITS, 3), body_of_integer(3))
    cluster.nodes["n3"].table.apply(KEY, stray)
    cluster.lag_s = {"n3": 0.06}
    request = cluster.read("n1", [KEY], LINEARIZABLE)
    cluster.run(0.01)
    cluster.cut = {("n2", "n1")}
    cluster.run(0.2)
    cluster.cut = set()
    cluster.run(1.0)
    told = value(cluster.reply(request).records[0])
    held = [record for record in cluster.held(KEY).values() if record > stray]
    assert len(held) >= 2, "it was written anew before it was told"
    assert all(map(is_ballot, held))
    assert set(map(value, held)) == {told}


@pytest.mark.slow
def test_an_ordinary_read_changes_no_level():
    cluster = RegisterCluster()
    cluster.write("n1", {KEY: b"v"}, Level.ONE)
    cluster.run(0.1)
    assert rec.value_of(read(cluster, "n2")[0]) == b"v"
    assert not any(map(is_ballot, cluster.held(KEY).values()))


# --------------------------------------------------------------------------- locks and memory


@pytest.mark.slow
def test_a_lock_has_one_holder_and_tokens_that_grow():
    """In each turn all nodes try to lock. Only the winner's stamp, its token, releases the lock.

    An empty stamp in a reply means that the operation has written nothing.
    """
    cluster, token = RegisterCluster(), b""
    for turn in range(6):
        names = sorted(cluster.nodes, key=lambda name: (int(name[1]) + turn) % 3)
        tries = [
            cluster.atomic(name, AtomicKind.ADD, [KEY], [b"\x01" + name.encode()], ttl_ms=9_000)
            for name in names
        ]
        cluster.run(0.5)
        (holder,) = (each for each in map(cluster.reply, tries) if each.stamps[0])
        others = {each.records[0] for each in map(cluster.reply, tries) if each is not holder}
        assert {rec.stamp_of(each) for each in others} == {holder.stamps[0]}
        assert holder.stamps[0] > token
        stale_release = (
            cluster.atomic(names[0], AtomicKind.DELETE, [KEY], [], [b"\0" + token[:16]])
            if token
            else None
        )
        token = holder.stamps[0]
        cluster.run(0.1)
        assert stale_release is None or cluster.reply(stale_release).stamps == [b""]
        release = cluster.atomic(names[1], AtomicKind.DELETE, [KEY], [], [b"\0" + token])
        cluster.run(0.1)
        assert cluster.reply(release).stamps[0] > token


@pytest.mark.slow
def test_many_new_keys_at_one_moment_take_turns(monkeypatch):
    """Otherwise owners would be full of promises for different keys, and no key would get a
    quorum.
    """
    monkeypatch.setattr("cluster.core.replicator.paxos.key_queues.PROPOSALS_MAX", 10)
    monkeypatch.setattr("cluster.core.storage.promises.OPEN_MAX", 30)
    cluster = RegisterCluster()
    requests = [
        increment(cluster, node, [b"%s-%d" % (node.encode(), at) for at in range(100)])
        for node in cluster.nodes
    ]
    cluster.run(1.0)
    assert [cluster.reply(each).failures for each in requests] == [[], [], []]
    assert total(cluster, "register_prepares_refused") == 0


def stuck_and_others(cluster):
    """Return a key whose owners are unreachable, and keys whose owners can be reached."""
    away = {"n2", "n3"}
    cluster.cut = {(a, b) for a, b in itertools.permutations(cluster.nodes, 2) if b in away}
    keys = [b"k%d" % number for number in range(200)]
    stuck = next(key for key in keys if away <= set(cluster.view.owners_of(key)))
    return stuck, [key for key in keys if not away & set(cluster.view.owners_of(key))]


@pytest.mark.slow
def test_completed_steps_hold_few_values(monkeypatch):
    monkeypatch.setattr(open_steps, "KEPT_BYTES_MAX", 5_000)
    cluster = RegisterCluster(5)
    stuck, others = stuck_and_others(cluster)
    increment(cluster, "n1", [stuck], timeout_s=50.0)
    for number in range(40):
        body = [b"\x01" + bytes(900)]
        cluster.atomic("n1", AtomicKind.ADD, [others[number % 2]], body, timeout_s=60.0)
        cluster.run(0.01)
    deadlines = cluster.nodes["n1"].coordinator._parts.open_steps._deadlines
    assert sum(len(step.body) for _, _, steps in deadlines for step in steps) < 10_000


@pytest.mark.swarm
def test_nothing_is_left_behind():
    """Not even while one step waits for long: the later ones have completed and left no memory."""
    cluster = RegisterCluster(5)
    stuck, others = stuck_and_others(cluster)
    increment(cluster, "n1", [stuck], timeout_s=50.0)
    for number in range(3_000):
        increment(cluster, "n1", [others[number % len(others)]], timeout_s=60.0)
        cluster.run(0.003)
    coordinator = cluster.nodes["n1"].coordinator
    queues = coordinator._parts.key_queues
    steps = coordinator._parts.open_steps
    assert len(queues.by_key) == len(steps) == 1
    assert len(steps._deadlines) <= 1_003
    cluster.run(50.0)
    assert len(queues.by_key) == len(steps) == queues._under_way == 0
    assert coordinator.gauges()["rounds_register"] == 0
    assert coordinator._parts.proposer.wake_at is None


# --------------------------------------------------------------------------- clients that meet


def contended(cluster, node, *keys, read=False, level=LINEARIZABLE):
    """Write or read these keys; return the indices of those that the reply calls contended."""
    if read:
        request = cluster.read(node, list(keys), level)
    else:
        request = cluster.write(node, dict.fromkeys(keys, b"v"), level)
    cluster.run(0.5)
    return cluster.reply(request).contended


@pytest.mark.slow
def test_a_client_is_told_which_keys_were_taken_over_from_another_coordinator():
    cluster = RegisterCluster()
    assert contended(cluster, "n1", b"a", b"b") == [], "nobody had them"
    assert contended(cluster, "n2", b"c", b"b") == [1]
    assert contended(cluster, "n2", b"c", b"b") == []
    assert contended(cluster, "n1", b"a", b"b", b"c") == [1, 2]
    assert contended(cluster, "n3", b"a", read=True) == [], "it has taken nothing over"
    assert total(cluster, "register_contended") == 3


@pytest.mark.slow
def test_a_key_not_written_recently_is_not_reported_as_contended():
    cluster = RegisterCluster()
    contended(cluster, "n1", b"a")
    cluster.run(SUCCESSOR_MAX_MS / 1_000)
    assert contended(cluster, "n2", b"a") == []
    assert total(cluster, "register_successors") == 0
