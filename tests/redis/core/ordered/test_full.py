"""No command lets a full database grow beyond its reserves, and workers can always drain it."""

import random

import pytest

from cluster.core.log.memory import RowMemory
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.ordered.budget import BudgetAccess
from cluster.redis.core.ordered.commands.database import runs
from cluster.redis.core.ordered.transactions import Ending, Transaction, TransactionKind
from tests.redis.core.ordered.kit import hostile
from tests.redis.core.ordered.kit.calm import calm, hand_over
from tests.redis.core.ordered.test_needless_costs import LIMITS

RESERVE = 1_500
COUNT = 80
LATER = 9_999_999_999
# `{n}` is an existing member, `{new}` a long new name, and `{id}` an existing stream entry.
ADDING = (
    *(f"{name} k{{n}} {LATER}" for name in ("expire", "pexpire", "expireat")),
    *(f"pexpireat k{{n}} {LATER}000", "getex k{n} ex 999", "hgetex h ex 999 fields 1 {n}"),
    *(f"{name} h {LATER} fields 1 {{n}}" for name in ("hexpire", "hpexpire", "hexpireat")),
    *(f"hpexpireat h {LATER}000 fields 1 {{n}}", "hsetex h ex 999 fields 1 {new} v"),
    *("rename k{n} {new}", "renamenx k{n} {new}", "copy h {new}", "smove s {new} {n}"),
    *("lmove l {new} left left", "rpoplpush l {new}", "blmove l {new} left left 1"),
    *("brpoplpush l {new} 1", "lset l {n} {new}", "linsert l before {n} {new}"),
    *(f"{name} {{new}} v" for name in ("set", "setnx", "getset", "mset", "msetnx", "append")),
    *(f"{name} {{new}} 99999 v" for name in ("setex", "psetex", "setrange")),
    *(f"{name} {{new}} 1" for name in ("incrby", "decrby", "incrbyfloat", "sadd", "pfadd")),
    *("incr {new}", "decr {new}", "setbit {new} 800000 1", "bitfield {new} set u8 800000 1"),
    *("bitop or {new} k{n}", "pfmerge {new}", "zadd z 1 {new}", "zincrby z 1 {new}"),
    *(f"{name} l {{new}}" for name in ("lpush", "rpush", "lpushx", "rpushx")),
    *(f"{name} h {{new}} 1" for name in ("hset", "hmset", "hsetnx", "hincrby", "hincrbyfloat")),
    *(f"s{name}store {{new}} s" for name in ("union", "inter", "diff")),
    *(f"z{name}store {{new}} 1 z" for name in ("union", "inter", "diff")),
    *("zrangestore {new} z 0 -1", "xadd x * f {new}", "xgroup create x {new} 0"),
    *("xgroup createconsumer x g {new}", "xreadgroup group g {new} count 1 streams x >"),
    *("xclaim x g {new} 0 {id} force", "xautoclaim x g {new} 0 0"),
)
REMOVING = (
    *("del k{n}", "unlink h", "getdel k{n}", "persist k{n}", "flushdb", "hdel h {n}"),
    *("hgetdel h fields 1 {n}", "hpersist h fields 1 {n}", "srem s {n}", "spop s", "zrem z {n}"),
    *("lpop l", "rpop l", "blpop l 1", "brpop l 1", "lmpop 1 l left", "blmpop 1 1 l left"),
    *("lrem l 1 {n}", "ltrim l 1 -1", "ltrim large 0 50", "zpopmin z", "zpopmax z"),
    *("bzpopmin z 1", "bzpopmax z 1", "zmpop 1 z min", "bzmpop 1 1 z min", "xdel x {id}"),
    *("zremrangebyrank ranks 50 -1", "zremrangebyscore z {n} {n}", "zremrangebylex z - +"),
    *("xtrim x maxlen 70", "xack x g {id}", "xgroup destroy x g", "xgroup delconsumer x g c"),
)


class Node:
    """A node with some keys of each type. It and its peers are full beyond `bytes_max`."""

    def __init__(self, monkeypatch, names=("n1",)):
        monkeypatch.setattr(hostile, "LIMITS", LIMITS)
        self.used_bytes, self.bytes_max = 0, 1 << 40
        memory = RowMemory(
            note_use=lambda size_bytes: setattr(self, "used_bytes", size_bytes),
            is_full=lambda: self.used_bytes > self.bytes_max,
            has_import_room=lambda: True,
            growth_bytes=lambda: self.bytes_max - self.used_bytes,
        )
        budget = BudgetAccess(reserve_bytes=lambda: RESERVE)
        self.world = calm(names=names, owners=names, memory=memory, budget=budget)
        self.table = self.world.logs["n1"][16].table
        names = " ".join(map(str, range(COUNT)))
        pairs = " ".join(f"{each} {each}" for each in range(COUNT))
        self.say(f"rpush l {names}", f"sadd s {names}", f"hset h {pairs}", f"zadd z {pairs}")
        self.say(*(f"set k{n} v" for n in range(COUNT)), "xgroup create x g 0 mkstream")
        self.say(*(f"xadd x {n + 1} f v" for n in range(COUNT)))

    def fill(self):
        """Make the node full, and return the memory of its rows."""
        self.bytes_max = -1
        return self.table.memory_bytes

    def say(self, *lines, is_import=False):
        """Return the answer to the last command of a transaction, or "OOM"."""
        kind = TransactionKind.WHOLE if len(lines) > 1 else TransactionKind.PIPELINE
        refusals = self.world.counts.refused_full
        transaction = Transaction([x.encode().split() for x in lines], kind, is_import=is_import)
        entry = self.world.submit_transaction("n1", transaction, 16)
        while "ending" not in entry:
            self.world.run_for(0.001)
        if self.world.counts.refused_full > refusals:
            return "OOM"
        assert entry["ending"] is Ending.DONE
        return entry["answers"][-1]


def line_of(template, number):
    return template.format(n=number, id=number + 1, new=f"{number}".ljust(200, "x"))


@pytest.fixture
def node(monkeypatch):
    return Node(monkeypatch)


def test_the_templates_cover_all_writes():
    writes = {name for name, each in COMMANDS.items() if each.is_write and runs(each)}
    assert {each.split()[0] for each in (*ADDING, *REMOVING)} == writes


@pytest.mark.slow
def test_each_command_that_adds_data_is_refused_within_the_reserves(node):
    rows = node.table.copy()
    for template in ADDING:
        node.table.become(rows)
        node.bytes_max = 1 << 40
        node.say("get k0")
        full_bytes = node.fill()
        assert any(node.say(line_of(template, n)) == "OOM" for n in range(COUNT)), template
        assert node.table.memory_bytes < full_bytes + 2.2 * RESERVE, template


@pytest.mark.slow
def test_removals_work_when_all_reserves_are_used_up(node):
    node.say("rpush large " + "x " * 600, "zadd ranks " + " ".join(f"1 {n}" for n in range(600)))
    node.say("xreadgroup group g c count 3 streams x >", "hexpire h 999 fields 2 1 2")
    node.fill()
    node.say("del absent")  # the reserve begins with the first write
    node.table.change({b"\xff ballast": bytes(100 * RESERVE)})
    rows = node.table.copy()
    assert node.say("rename k1 k100") == "OOM"
    for template in REMOVING:
        node.table.become(rows)
        if template != "flushdb":  # it would lower the end of the reserve for the others
            assert node.say(line_of(template, 1)) != "OOM", template
    assert node.say("flushdb") == "OK"


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(x, marks=pytest.mark.nightly) for x in range(1, 30))]
)
def test_transactions_of_any_commands_stay_within_the_reserves(node, seed):
    rng, full_bytes = random.Random(seed), node.fill()
    templates = [*ADDING, *ADDING, *(each for each in REMOVING if each != "flushdb")]
    for _ in range(150):
        chosen = rng.sample(templates, rng.randint(1, 3))
        node.say(*(line_of(each, rng.randrange(COUNT)) for each in chosen))
        assert node.table.memory_bytes < full_bytes + 2.2 * RESERVE, chosen


@pytest.mark.parametrize("line", ["setrange big 90000 x", "setbit big 720000 1", "copy half twin"])
def test_one_command_cannot_add_much_just_below_the_limit(node, line):
    node.say("setrange half 50000 x")
    node.bytes_max = node.table.memory_bytes + 10_000
    assert node.say(line) == "OOM"
    assert node.say("exists big twin") == 0
    assert node.say("setrange fits 9000 x") == 9001


def test_a_transaction_is_judged_by_its_sum(node):
    node.fill()
    assert node.say("copy h twin", "copy z other") == "OOM"
    assert node.say("setrange big 90000 x", "del big") == 1


def test_workers_drain_queues_after_other_writes_have_used_the_reserve(node):
    node.fill()
    assert any(node.say(f"hexpire h 999 fields 1 {n}") == "OOM" for n in range(COUNT))
    for number in range(COUNT):
        assert node.say("lmove l running left left") == b"%d" % number
    delivered = []
    while found := node.say("xreadgroup group g worker streams x >"):
        ids = [each.decode() for each, _ in found[b"x"]]
        assert node.say("xack x g " + " ".join(ids)) == len(ids)
        delivered += ids
    assert len(delivered) == COUNT


@pytest.mark.parametrize("way", ["another leader", "an import"])
def test_workers_drain_a_backlog_that_has_grown_in_another_way(monkeypatch, way):
    node = Node(monkeypatch, ("n1", "n2", "n3"))
    node.fill()
    assert node.say("rpush l x") == "OOM"
    node.bytes_max = 1 << 40
    if way == "another leader":
        hand_over(node.world, "n1", "n2")
    assert node.say("rpush backlog " + "x " * 500, is_import=way == "an import") == 500
    node.fill()
    if way == "another leader":
        hand_over(node.world, "n2", "n1")
    assert node.say("lmove backlog running left left") == b"x"
    assert node.say("xreadgroup group g worker count 1 streams x >") != "OOM"


def test_a_takeover_does_not_renew_the_reserve(monkeypatch):
    node = Node(monkeypatch, ("n1", "n2", "n3"))
    node.fill()
    lines = (line_of("lmove l {new} left left", number) for number in range(COUNT))
    for is_first in (True, False):
        for leader, successor in (("n1", "n2"), ("n2", "n1")):
            assert (node.say(next(lines)) != "OOM") is is_first
            assert any(node.say(line) == "OOM" for line in lines)
            hand_over(node.world, leader, successor)


def test_a_stored_answer_does_not_use_the_reserve(node):
    node.say("xgroup create large g 0 mkstream", *["xadd large * f " + "v" * RESERVE] * 4)
    node.fill()
    assert any(node.say("xadd x * f v") == "OOM" for _ in range(COUNT))
    for _ in range(2):
        assert node.say("xreadgroup group g worker count 2 streams large >") != "OOM"
