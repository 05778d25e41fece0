"""Owners notice if their rows differ, and only a minority's rows are replaced."""

import random

import attrs
import msgpack
import pytest

from chaos._selftest.explore.log_disk import ModelDisk
from cluster.core.log import changes, stored
from cluster.core.log import table as table_module
from cluster.core.log.entries import Image, LogEntry, Position
from cluster.core.log.messages import MARK
from cluster.core.log.replica import APPLIED_TOGETHER
from cluster.core.log.reports import LogEvent
from cluster.core.log.stored import StoredLog
from cluster.core.log.table import LEAF_BYTES, RowTable
from cluster.core.types import hash_of
from cluster.redis.core.ordered.rows import Rows
from tests.core.log.kit.tables import SEEDS, random_changes, random_key, reloaded, small_leaves
from tests.redis.core.ordered.kit.calm import GET, INCR, CalmWorld, answers_to
from tests.redis.core.ordered.kit.hostile import check_copies

RIGHT, WRONG = b"right", b"wrong"
READ = [b"get", b"k"]

# ---------------------------------------------------------------------- the digest


def digest_of(rows):
    table = RowTable()
    table.change(rows)
    return table.digest


def test_the_digest_is_that_of_other_releases():
    assert digest_of({b"key": b"value", b"empty": b""}) == 124080768267258997


def test_different_rows_have_different_digests():
    tables = {}, {b"a": b""}, {b"": b"a"}, {b"a": b"1", b"b": b"2"}, {b"a": b"2", b"b": b"1"}
    assert len({*map(digest_of, tables)}) == len(tables)


@pytest.mark.parametrize("seed", SEEDS)
def test_the_digest_depends_only_on_the_rows(monkeypatch, seed):
    small_leaves(monkeypatch)
    rng, log = random.Random(seed), StoredLog()
    rows = log.lend(Rows)
    for _ in range(60):
        before = rows.table.digest
        for dice in [rng.random() for _ in range(4)]:
            if dice < 0.5:
                rows.change_many(random_changes(rng))
            elif dice < 0.8:
                rows.patch(
                    b"%02d" % rng.randrange(3), {1: rng.randbytes(1)}, rng.choice([130, 140])
                )
                rows.patch(random_key(rng) + b"+", {1: rng.randbytes(1)}, 5)
            elif dice < 0.97:
                rows.drop(*sorted([random_key(rng), random_key(rng)]))
            else:
                rows.clear()
        if rng.random() < 0.3:
            rows.abort()
            assert rows.table.digest == before
        rows.keep()
        found = dict(rows.scan(b"", b"\xff"))
        assert rows.table.digest == reloaded(rows.table).digest == digest_of(found)
    [*log.taking_back()]
    assert log.digest == digest_of({})


def test_edits_of_a_large_value_hash_it_only_before_and_after(monkeypatch):
    rows, sizes = Rows(), []
    rows.put(b"k", bytes(2 * LEAF_BYTES))
    monkeypatch.setattr(table_module, "_hash", lambda data, _=0: sizes.append(len(data)) or 0)
    for offset in range(20):
        rows.patch(b"k", {offset: b"x"}, 2 * LEAF_BYTES)
    rows.keep()
    assert sizes.count(2 * LEAF_BYTES) == 2


def test_a_log_has_no_digest_while_its_table_has_part_of_an_entry(monkeypatch):
    monkeypatch.setattr(stored, "APPLIED_ROWS", 1)
    log, loaded, rows = StoredLog(), StoredLog(), {b"a": b"1", b"b": b"2"}
    chunks = [msgpack.packb({key: value}) for key, value in rows.items()]
    entry = LogEntry(log.last, Position(1, 1), 0, chunks)
    log.accept(entry)
    log.note_committed()
    assert log.apply_some()
    loaded.install(Image(1, log.applied, log.table.copy(), [entry]))
    for each in log, loaded:
        assert each.digest is None
        each.note_committed()
        while each.apply_some():
            assert each.digest is None
        assert each.digest == digest_of(rows)


# ---------------------------------------------------------------------- planted bugs


class WatchedWorld(CalmWorld):
    """n1 leads, and `k` is `RIGHT`. `reported` has the nodes whose rows were said to differ."""

    def __init__(self, names=("n1", "n2", "n3")):
        self.reported, self.copied = [], []
        super().__init__(names=names, owners=names, has_disks=True)
        answers_to(self, "n1", [b"set", b"k", RIGHT])
        self.run_for(1)

    def restart(self, name):
        super().restart(name)
        object.__setattr__(self.nodes[name]._host, "record_event", self._note)

    def _note(self, _, event, node):
        if event is LogEvent.ROWS_DIFFER:
            self.reported.append(node)
        elif event is LogEvent.COPYING:
            self.copied.append(node)

    def having(self, value):
        """Return the nodes that have a value in their rows."""
        tables = {name: logs[16].table for name, logs in self.logs.items()}
        return [x for x in tables if any(value in leaf for leaf in tables[x].packed_leaves())]

    def spoil(self, name):
        """Change the value in a node's table, without an entry."""
        table = self.logs[name][16].table
        rows = Rows(table).scan(b"", b"\xff")
        table.change({key: row.replace(RIGHT, WRONG) for key, row in rows if RIGHT in row})

    def check_repaired(self, *names):
        assert sorted(self.reported) == sorted(self.copied) == [*names]
        assert self.having(RIGHT) == [*self.names]
        assert not self.having(WRONG)
        check_copies(self)
        for name in self.names:
            self.cut_power(name)
        entry = self.submit("n1", READ)
        self.run_for(5)
        assert entry["answers"] == [RIGHT]
        assert sorted(self.reported) == [*names]


@pytest.fixture
def set_aside(monkeypatch):
    """The disks that have set their files aside."""
    disks = []
    monkeypatch.setattr(ModelDisk, "set_aside", lambda x: (disks.append(x), x.delete()))
    return disks


def undo_wrongly(monkeypatch, world):
    """n1 executes a write that it cannot commit, and does not undo it."""
    with monkeypatch.context() as patched:
        patched.setattr(changes, "_undoing", lambda *_: iter(()))
        patched.setattr(world, "broken_links", {frozenset(("n1", x)) for x in ("n2", "n3")})
        world.submit("n1", [b"set", b"k", WRONG])
        world.submit("n2", INCR)
        world.run_for(8)
    assert world.having(WRONG) == ["n1"]
    assert not world.logs["n1"][16].lent


@pytest.mark.slow
def test_a_wrong_undo_is_repaired_when_that_node_follows(monkeypatch, set_aside):
    world = WatchedWorld()
    undo_wrongly(monkeypatch, world)
    world.run_for(5)
    assert set_aside == [world.nodes["n1"].replicas[16]._disk]
    world.check_repaired("n1")


def test_a_wrong_undo_is_never_read_when_that_node_leads_again(monkeypatch, set_aside):
    world = WatchedWorld()
    with monkeypatch.context() as patched:  # it is not compared until it takes over
        patched.setattr(StoredLog, "digest", None)
        undo_wrongly(monkeypatch, world)
        world.run_for(5)
        leader = world.nodes["n1"].replicas[16].leader
        node = world.nodes[leader]
        node.sender(16).leader._successor = "n1"
        world.at(node, node.scheduler.nudge_all)
        while world.nodes["n1"].replicas[16].leader != "n1":
            world.run_for(0.001)
    entries = [world.submit(name, [b"append", b"k", b""], READ) for name in world.names]
    world.run_for(5)
    assert [each["answers"][1] for each in entries] == [RIGHT] * 3
    assert set_aside == [world.nodes["n1"].replicas[16]._disk]
    world.check_repaired("n1")


def apply_wrongly(monkeypatch, world, name):
    """Let one follower apply `RIGHT` as `WRONG`, until it gets another table."""
    table = world.logs[name][16].table

    def change(rows, real=table.change):
        return real({key: row and row.replace(RIGHT, WRONG) for key, row in rows.items()})

    monkeypatch.setattr(table, "change", change)
    world.submit("n1", [b"set", b"other", RIGHT])


@pytest.mark.parametrize("name", ["n2", "n3"])
def test_a_wrong_apply_is_repaired_in_an_idle_database(monkeypatch, name):
    world = WatchedWorld()
    apply_wrongly(monkeypatch, world, name)
    world.run_for(1)
    world.check_repaired(name)


@pytest.mark.slow
def test_a_wrong_apply_is_never_read_when_that_node_takes_over(monkeypatch):
    world = WatchedWorld()
    (member,) = {*world.nodes["n1"].replicas[16].members} - {"n1"}
    apply_wrongly(monkeypatch, world, member)
    world.run_for(0.05)
    assert not world.reported
    node = world.nodes[member]
    world.at(node, lambda: node.sender(16).route.lead_instead("n1"))
    entry = world.submit(member, [b"get", b"other"])
    world.run_for(3)
    assert entry["answers"] == [RIGHT]
    world.check_repaired(member)


@pytest.mark.slow
def test_a_new_leader_votes_only_once_it_has_applied_its_log():
    world = WatchedWorld()
    (member,) = {*world.nodes["n1"].replicas[16].members} - {"n1"}
    (third,) = {"n2", "n3"} - {member}
    world.submit("n1", [b"set", b"large", bytes(400)])  # it goes to all owners at once
    while world.logs[third][16].last.index <= world.logs[third][16].applied.index:
        world.run_for(0.001)
    world.run_for(0.02)
    world.spoil(third)
    world.still_until["n1"] = world.now + 0.3  # so the first commit waits for the third owner
    node = world.nodes[member]
    world.at(node, lambda: node.sender(16).route.lead_instead("n1"))
    world.run_for(5)
    world.check_repaired(third)


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
@pytest.mark.slow
def test_a_difference_is_found_under_constant_load(name):
    world, entries = WatchedWorld(), []
    world.spoil(name)
    lag = 0 if name in world.nodes["n1"].replicas[16].members else 10  # the commits of 50 ms
    last = world.logs["n1"][16].last.index + APPLIED_TOGETHER + 1 + lag
    while not world.reported:
        entries += [world.submit("n1", INCR), world.submit("n2", INCR)]
        world.run_for(0.005)
        assert world.logs["n1"][16].last.index <= last
    world.run_for(3)
    assert sorted(each["answers"][0] for each in entries) == [*range(1, len(entries) + 1)]
    world.check_repaired(name)


@pytest.mark.parametrize("is_read", [False, True])
@pytest.mark.slow
def test_a_wrong_leader_answers_no_read_and_gets_a_copy(is_read):
    world = WatchedWorld()
    world.spoil("n1")
    entries = [world.submit("n2", READ)] if is_read else []
    world.run_for(6)
    assert [each["answers"] for each in entries] == [[RIGHT]] * is_read
    world.check_repaired("n1")


@pytest.mark.slow
def test_two_wrong_owners_of_five_are_repaired():
    world = WatchedWorld(("n1", "n2", "n3", "n4", "n5"))
    world.spoil("n1")
    world.spoil("n2")
    world.run_for(10)
    assert {*world.reported} == {"n1", "n2"}
    assert world.having(RIGHT) == [*world.names]
    assert not world.having(WRONG)


@pytest.mark.slow
def test_two_owners_report_a_difference_and_continue(set_aside):
    world = WatchedWorld(("n1", "n2"))
    world.spoil("n2")
    world.run_for(10)
    assert answers_to(world, "n2", INCR, GET) == [1, b"1"]
    assert world.reported == ["n1", "n2"]
    assert (world.having(WRONG), world.copied, set_aside) == (["n2"], [], [])


@pytest.mark.parametrize("name", ["n1", "n2"])
@pytest.mark.slow
def test_a_repair_waits_for_the_third_owner(name):
    world = WatchedWorld()
    world.still_until["n3"] = world.now + 10
    world.spoil(name)
    world.run_for(9)
    assert (world.reported, world.having(WRONG)) == (["n1", "n2"], [name])
    world.reported.clear()
    world.run_for(6 if name == "n1" else 30)
    world.check_repaired(name)


@pytest.mark.slow
def test_the_copy_of_a_wrong_leader_does_not_outvote_the_other_owner():
    world = WatchedWorld()
    world.lose_disk("n3")
    world.spoil("n1")
    world.run_for(40)
    assert {*world.reported} == {"n1", "n2"}
    assert world.having(RIGHT) == ["n2"]


@pytest.mark.slow
def test_a_recurring_bug_sets_only_one_version_aside(set_aside):
    world = WatchedWorld()
    for _ in range(3):
        world.spoil("n2")
        world.run_for(5)
    assert len(set_aside) == 1
    world.check_repaired("n2", "n2", "n2")


@pytest.mark.slow
def test_an_owner_of_0_11_0_has_no_digest_and_no_vote():
    def deliver(sender, receiver, part, real=CalmWorld.deliver):
        if sender == "n3" and part.data.startswith(MARK):
            data = MARK + msgpack.packb(msgpack.unpackb(part.data[1:])[:14])
            part = attrs.evolve(part, data=data, checksum=hash_of(data))
        real(world, sender, receiver, part)

    world = WatchedWorld()
    world.deliver = deliver
    world.spoil("n3")
    world.run_for(5)
    assert not world.reported
    world.spoil("n1")
    world.run_for(5)
    assert (world.reported, world.having(RIGHT)) == (["n1", "n2"], ["n2"])
