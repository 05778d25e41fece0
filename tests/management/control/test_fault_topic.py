"""The control topic `faults`: every action and refusal; without `--chaos` the topic does not
exist.
"""

import json
import time

import attrs
import pytest
import trio

from actors import ChildSpec
from actors.testing import virtual
from cluster.core.telemetry.events import EventLog
from cluster.errors import InvalidValue, Timeout
from cluster.gateway.arguments import Arguments
from cluster.management.control.api import ControlApi
from cluster.management.control.fault_topic import FIELDS_BY_KIND, FaultsTopic, NodeFaults
from cluster.management.control.lag_injector import GAP_S, LAG_INJECTOR, LEARN_S, LagInjector
from cluster.net.simulation.fault_rules import CLEAR, KINDS, RULES_MAX, FaultTable
from tests.gateway.kit.fake_node import fake_node, member
from tests.services.context import open_gatekeeper

ENDS = {"sources": "n1", "targets": "n2"}
CUT = {"action": "add", "id": "a", "kind": "cut", **ENDS}


@attrs.define
class Clock:
    skew_ms: int = 0


class Broken:
    """A fake node n1 into which faults can be injected."""

    def __init__(self):
        self.faults = NodeFaults(FaultTable(), {}, Clock())
        self.learned = 0

    def children(self, _):
        async def learn():
            self.learned += 1
            await self.control.learn(1.0)

        return (ChildSpec(LAG_INJECTOR, lambda: LagInjector(learn, self.faults.active)),)

    def attach_to(self, node):
        self.node, self.system = node, node.system
        self.control = ControlApi(
            node.context,
            node.config,
            node.system,
            EventLog(),
            end=node.world.drained.set,
            access_control=open_gatekeeper(node.context),
            faults=self.faults,
        )

    async def do(self, action, **arguments):
        return await self.control.answer("faults", {"action": action, **arguments}, 1.0)

    async def add(self, kind="cut", **arguments):
        return await self.do("add", **({"id": "a", "kind": kind} | ENDS | arguments))


def broken(test):
    """Make a test that gets a fake node into which faults can be injected."""

    @virtual()
    async def run():
        world = Broken()
        async with fake_node(world.children) as node:
            world.attach_to(node)
            await test(world)

    run.__name__ = test.__name__
    return run


@broken
async def test_every_kind_can_be_had_and_is_listed_as_it_was_ordered(world):
    fields = {
        "drop": {"rate": 0.25, "message": "ReplicaWrite"},
        "delay": {"low_ms": 10.0, "high_ms": 20.0, "distribution": "pareto"},
        "duplicate": {"rate": 1.0},
        "reorder": {"rate": 0.5, "window_ms": 250.0},
        "corrupt": {"rate": 0.0},
        "cut": {},
        "clog": {},
        "blackhole": {},
        "slow_link": {"bytes_per_second": 1000},
    }
    assert set(fields) == set(KINDS) == set(FIELDS_BY_KIND)
    for kind, given in fields.items():
        assert await world.add(kind, id=kind, **given) == {"id": kind}
    listed = (await world.do("list"))["faults"]
    assert listed == [{"id": kind, "kind": kind, **ENDS, **fields[kind]} for kind in fields]
    delay = world.faults.table.rules()[1]
    assert (delay.low_s, delay.high_s) == (0.01, 0.02)
    assert world.faults.table.path("n1", "n2").is_cut


@broken
async def test_numbers_may_be_texts(world):
    await world.add("reorder", rate="0.5", window_ms="250")
    await world.add("slow_link", id="b", bytes_per_second="100")
    first, second = world.faults.table.rules()
    assert (first.rate, first.window_s, second.bytes_per_second) == (0.5, 0.25, 100)


@broken
async def test_faults_end_by_their_id_or_all(world):
    await world.add(id="a")
    await world.add(id="b", targets="n3")
    assert await world.do("stop", id="a") == {"ended": 1}
    assert await world.do("stop", id="a") == {"ended": 0}
    assert world.faults.table.path("n1", "n2") is CLEAR
    await world.add(id="a")
    assert await world.do("clear") == {"ended": 2}
    assert (await world.do("list"))["faults"] == []
    await world.add(id="a")


@broken
async def test_members_are_known_by_id_and_anybody_by_address(world):
    await world.add(sources=" n1, n3 ", targets="n2,[::1]:7946")
    assert world.faults.names == {f"n{n}.example:7946": f"n{n}" for n in (1, 2, 3)}
    with pytest.raises(InvalidValue, match="faults: targets: unknown node 'n9'; known: n1, n2, n3"):
        await world.add(id="b", targets="n2,n9")
    assert len(world.faults.table.rules()) == 1


@broken
async def test_known_nodes_can_be_named_while_nobody_can_be_asked(world):
    await world.add()
    await world.do("freeze", actor="peers")
    await world.add(id="b", sources="n2", targets="n3,a:1")
    with pytest.raises(Timeout):
        await world.add(id="c", targets="n9")
    await world.do("thaw", actor="peers")
    assert len(world.faults.table.rules()) == 2


@broken
async def test_a_node_without_a_ring_cannot_tell_who_is_a_member(world):
    world.node.world.ring = attrs.evolve(world.node.world.ring, view=None)
    await world.add(targets="n9")
    assert world.faults.table.path("n1", "n9").is_cut


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"kind": "gnaw"}, "kind must be one of drop, delay"),
        ({"kind": ""}, "kind must be one of"),
        ({"id": ""}, "id must be a string of 1 to 64 chars"),
        ({"id": "x" * 65}, "id must be a string of 1 to 64 chars"),
        ({"id": 7}, "id must be"),
        ({"sources": None}, "needs sources"),
        ({"targets": None}, "needs targets"),
        ({"id": None}, "needs id"),
        ({"targets": 5}, "targets must be a string"),
        ({"rate": 0.5}, "unknown argument 'rate'; known: action, id, kind, sources, targets"),
        ({"kind": "drop", "rate": 1.5}, "rate must be a number from 0 to 1"),
        ({"kind": "drop", "rate": -0.1}, "rate must be a number from 0 to 1"),
        ({"kind": "drop", "rate": "many"}, "rate must be a number"),
        ({"kind": "drop", "rate": "nan"}, "rate must be a number"),
        ({"kind": "drop", "rate": True}, "rate must be a number"),
        ({"kind": "drop", "message": "Nonsense"}, "no message type 'Nonsense'"),
        ({"kind": "corrupt", "message": "Hello"}, "unknown argument 'message'"),
        ({"kind": "delay"}, "needs high_ms"),
        ({"kind": "delay", "low_ms": 5, "high_ms": 1}, "low to high"),
        ({"kind": "delay", "high_ms": -1}, "high_ms must be a number from 0 to"),
        (
            {"kind": "delay", "high_ms": 1, "distribution": "normal"},
            "a distribution must be one of",
        ),
        ({"kind": "reorder"}, "needs window_ms"),
        ({"kind": "slow_link"}, "needs bytes_per_second"),
        (
            {"kind": "slow_link", "bytes_per_second": 0},
            "bytes_per_second .* 1 to",
        ),
        ({"sources": "n1," * 300}, "at most 256 names"),
        ({"sources": "n1,"}, "sources must be comma-separated names"),
        ({"targets": ""}, "targets must be comma-separated names"),
    ],
)
def test_bad_faults_are_refused_and_change_nothing(changes, reason):
    """`changes` are made to a valid order; None leaves an argument out."""

    @broken
    async def check(world):
        given = {name: value for name, value in (CUT | changes).items() if value is not None}
        with pytest.raises(InvalidValue, match=f"^faults: .*{reason}"):
            await world.control.answer("faults", given, 1.0)
        assert world.faults.table.rules() == []
        assert (await world.do("list"))["faults"] == []

    check()


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ({}, "unknown action ''; known: add, stop, clear, list, skew"),
        ({"action": "burn"}, "unknown action 'burn'"),
        ({"action": 3}, "action must be a string"),
        ({"action": "stop"}, "needs id"),
        ({"action": "clear", "id": "a"}, "unknown argument 'id'"),
        ({"action": "skew"}, "needs ms"),
        ({"action": "skew", "ms": "late"}, "ms .*late"),
        ({"action": "skew", "ms": 1 << 60}, f"ms .*{1 << 60}"),
        ({"action": "lag"}, "needs ms"),
        ({"action": "lag", "ms": -1}, "ms .* 0 to 10000"),
        ({"action": "lag", "ms": 10_001}, "ms .* 0 to 10000"),
        ({"action": "freeze"}, "needs actor"),
        ({"action": "freeze", "actor": "nobody"}, "there is no actor /n1/nobody"),
        ({"action": "thaw", "actor": "/n1/nobody"}, "there is no actor /n1/nobody"),
        ({"action": "squeeze", "actor": ""}, "there is no actor"),
        ({"action": "release", "actor": "a" * 9000}, "actor must be a string"),
    ],
)
def test_bad_actions_are_refused(given, reason):
    @broken
    async def check(world):
        with pytest.raises(InvalidValue, match=f"^faults: .*{reason}"):
            await world.control.answer("faults", given, 1.0)
        state = await world.do("list")
        assert (state["skew_ms"], state["lag_ms"], state["frozen"]) == (0, 0, [])

    check()


@broken
async def test_ids_and_rules_are_limited(world):
    await world.add()
    with pytest.raises(InvalidValue, match="the id 'a' belongs to an active fault"):
        await world.add()
    while len(world.faults.table.rules()) < RULES_MAX:
        world.faults.table.cut("x", "y")
    with pytest.raises(InvalidValue, match="1000 faults are active"):
        await world.add(id="b")
    assert (await world.do("stop", id="b")) == {"ended": 0}


@broken
async def test_the_clock_is_skewed(world):
    assert await world.do("skew", ms=-1500) == {"skew_ms": -1500}
    assert world.faults.clock.skew_ms == -1500
    await world.do("skew", ms="20")
    assert (await world.do("list"))["skew_ms"] == 20


@broken
async def test_actors_are_frozen_and_thawed(world):
    assert await world.do("freeze", actor="replicator") == {"frozen": "/n1/replicator"}
    await world.do("freeze", actor="/n1/replicator")
    assert (await world.do("list"))["frozen"] == ["/n1/replicator"]
    states = {each.path: each.state for each in world.system.introspect().children}
    assert states["/n1/replicator"] == "suspended"
    await world.do("thaw", actor="replicator")
    await world.control.answer("status", {}, 1.0)
    assert (await world.do("list"))["frozen"] == []


@broken
async def test_mailboxes_are_squeezed_and_released(world):
    await world.do("squeeze", actor="replicator")
    assert (await world.do("list"))["squeezed"] == ["/n1/replicator"]
    assert not world.system.ref("replicator").tell("refused")
    await world.do("release", actor="replicator")
    await world.control.answer("status", {}, 1.0)
    assert (await world.do("list"))["squeezed"] == []


@broken
async def test_names_are_learned_again_and_again(world):
    await trio.sleep(4.5 * LEARN_S)
    assert world.learned == 4
    assert world.faults.names["n2.example:7946"] == "n2"
    world.node.world.members = (member("n2"),)
    world.system.suspend("ring_keeper")
    await trio.sleep(3)
    assert world.faults.names == {"n2.example:7946": "n2"}
    world.system.resume("ring_keeper")
    await trio.sleep(3)
    assert world.learned > 8


@broken
async def test_the_loop_lags_until_told_otherwise(world):
    slept = []

    def sleep(lag_s):
        slept.append((trio.current_time(), lag_s))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "sleep", sleep)
        assert await world.do("lag", ms=300) == {"lag_ms": 300}
        await trio.sleep(9.5 * GAP_S)
        assert [lag_s for _, lag_s in slept] == [0.3] * 9
        await world.do("lag", ms=100)
        await trio.sleep(1.5 * GAP_S)
        assert slept[-1][1] == 0.1
        await world.do("lag", ms=0)
        count = len(slept)
        await trio.sleep(1)
        assert len(slept) == count


@virtual()
async def test_a_node_that_is_not_to_be_broken():
    async with fake_node() as node:
        with pytest.raises(InvalidValue, match=r"^faults: .*; start the node with --chaos$"):
            await node.control.answer("faults", {"action": "list"}, 1.0)
        with pytest.raises(InvalidValue) as caught:
            await node.control.answer("nonsense", {}, 1.0)
        assert "faults" not in str(caught.value)


@broken
async def test_answers_are_plain_data(world):
    await world.add("drop", message="Hello")
    assert json.loads(json.dumps(await world.do("list"))) == await world.do("list")


@broken
async def test_of_two_faults_of_one_id_that_are_added_at_once_one_is_refused(world):
    refusals = []

    async def learn(_timeout_s):
        await trio.sleep(0.1)
        return False  # no ring yet: it takes a while to find a node that knows the caller

    async def add(control):
        try:
            await control.answer(Arguments("faults", CUT | {"targets": "n9"}), 1.0)
        except InvalidValue as error:
            refusals.append(str(error))

    control = FaultsTopic("n1", world.faults, world.system, learn)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(add, control)
        nursery.start_soon(add, control)
    assert len(world.faults.table.rules()) == len(refusals) == 1
    assert "belongs to an active fault" in refusals[0]


async def reported(world):
    return (await world.control.answer("status", {"partial": 1}, 1.0))["faults"]


@broken
async def test_a_fault_in_both_directions_is_reported_once_and_ends_by_itself(world):
    await world.add(both=True, text="partition n1 <-> n2", targets="n2.example:7946", for_s=60)
    await trio.sleep(10)
    await world.add(id="b", targets="n3")
    assert world.faults.table.path("n2.example:7946", "n1").is_cut
    first, second = await reported(world)
    assert first["text"] == "partition n1 <-> n2"
    assert (first["id"], first["kind"], first["age_s"], first["left_s"]) == ("a", "cut", 10, 50)
    assert (second["nodes"], second["left_s"]) == (["n1", "n3"], None)
    await trio.sleep(49.9)
    assert len(world.faults.table.rules()) == 3
    await trio.sleep(0.2)
    assert [each.targets for each in world.faults.table.rules()] == [{"n3"}]
    assert [each["id"] for each in await reported(world)] == ["b"]


@broken
async def test_faults_of_the_node_end_by_themselves_whatever_they_block(world):
    for actor in ("peers", "ring_keeper"):
        await world.do("freeze", actor=actor, for_s=5)
    await world.do("squeeze", actor="replicator", for_s=5)
    await world.do("skew", ms=300, for_s=5)
    await world.do("crash", actor=LAG_INJECTOR)
    await trio.sleep(4.9)
    assert [each["text"] for each in (await world.do("list"))["active"]] == [
        "freeze n1/peers", "freeze n1/ring_keeper", "full mailbox n1/replicator",
        "skew n1 by +300 ms",
    ]  # fmt: skip
    await trio.sleep(0.2)
    assert world.faults.clock.skew_ms == 0
    assert (await world.control.answer("status", {}, 1.0))["faults"] == []


@broken
async def test_of_overlapping_faults_the_latest_applies_until_the_last_has_ended(world):
    for name, ms, for_s in (("long", 100, 60), ("short", 500, 10)):
        await world.do("skew", id=name, ms=ms, for_s=for_s)
        await world.do("freeze", id=f"{name}!", actor="replicator", for_s=for_s)
    seen = []
    for wait_s in (9, 2, 50):
        await trio.sleep(wait_s)
        states = {each.path: each.state for each in world.system.introspect().children}
        seen.append((world.faults.clock.skew_ms, states["/n1/replicator"]))
    assert seen == [(500, "suspended"), (100, "suspended"), (0, "running")]


@broken
async def test_faults_are_renewed_and_cleared_by_the_prefix_of_their_ids(world):
    await world.add(id="mine-1", for_s=5)
    await world.do("skew", id="mine-2", ms=1, for_s=5)
    await world.add(id="short", for_s=5)
    await world.do("skew", id="long", ms=2)
    assert await world.do("renew", prefix="mine-", for_s=30) == {"renewed": ["mine-1", "mine-2"]}
    await trio.sleep(10)
    assert [each["left_s"] for each in await reported(world)] == [20, 20, None]
    assert await world.do("clear", prefix="mine-") == {"ended": 2}
    assert await world.do("clear") == {"ended": 0}, "without a prefix, only network faults end"
    assert await world.do("clear", prefix="") == {"ended": 1}


@broken
async def test_a_refused_duration_or_actor_changes_nothing(world):
    with pytest.raises(InvalidValue, match="for_s must be a number from 0 to 604800"):
        await world.add(for_s=-1)
    with pytest.raises(InvalidValue, match="stutter must keep running"):
        await world.do("freeze", actor=LAG_INJECTOR)
    assert (world.faults.table.rules(), await reported(world)) == ([], [])


@broken
async def test_the_parts_of_a_fault_are_reported_once_and_end_together(world):
    await world.add(id="a")
    await world.add(id="a#2", sources="n2", targets="n1")
    assert [each["id"] for each in await reported(world)] == ["a"]
    assert await world.do("stop", id="a") == {"ended": 2}
    assert world.faults.table.rules() == []


@broken
async def test_the_story_has_a_fault_that_ended_between_two_reviews(world):
    await world.add(text="cut n1 -> n2", for_s=0.5)
    await trio.sleep(1)
    story = await world.control.answer("story", {}, 1.0)
    begun, ended = [str(each) for each in story["episodes"] if "cut n1 -> n2" in str(each)]
    assert "active" in begun
    assert "ended" in ended


@broken
async def test_a_note_is_reported_like_its_fault_and_injects_nothing(world):
    await world.do("note", id="a", node="n2", kind="lag", text="lag n2 by 500 ms", for_s=5)
    [row] = await reported(world)
    assert (row["kind"], row["nodes"], row["left_s"]) == ("lag", ["n2"], 5)
    assert (await world.do("list"))["lag_ms"] == 0
    assert "lag n2 by 500 ms" in str(await world.control.answer("story", {}, 1.0))
    await trio.sleep(6)
    assert await reported(world) == []


@broken
async def test_ended_faults_and_crashes_are_reported_for_ten_minutes(world):
    async def recent():
        status = await world.control.answer("status", {"partial": 1}, 1.0)
        return [(each["kind"], round(each["ago_s"])) for each in status["recent_faults"]]

    await world.do("crash", actor=LAG_INJECTOR)
    await world.add(for_s=5)
    await trio.sleep(40)
    assert await recent() == [("crash", 40), ("cut", 35)]
    await trio.sleep(600)
    assert await recent() == []
