"""The doctor's findings about the data: unreachable, lost, evicted, or at risk.

The surveyed nodes have 512 partitions, so 171 are 33 %. Their clocks show 1000 s since 1970.
"""

import attrs
import pytest

from cluster.core.telemetry.metrics import SECONDS_BOUNDS, Histogram
from cluster.management.diagnosis.answers import Answer
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.data_checks import check_data
from cluster.management.diagnosis.situation import Situation
from tests.cli.commands.test_doctor import NODES, survey
from tests.cli.commands.test_survey import RING, status, three_nodes
from tests.core.telemetry.test_history import sample

DAY_S = 24 * 3600
MIB = 1 << 20
DISK = {"bytes": 1, "behind_s": 0.4, "failure": ""}


def timers(*lags_s):
    """Return the series of `loop_lag_seconds` after timers have fired this late."""
    histogram = Histogram(SECONDS_BOUNDS)
    for each in lags_s:
        histogram.observe(each)
    return {"labels": {}, **histogram.snapshot()}


def seen_by(node, /, states="alive alive alive", metrics=(), **fields):
    """Return a survey in which one node reports other things than the healthy rest.

    `states` are those of n1, n2 and n3. `metrics` are pairs of a name and a value or a whole
    series. `fields` go into the node's status.
    """
    at = int(node[1]) - 1
    rows = [
        {"id": each.id, "state": state, "role": "owner"}
        for each, state in zip(NODES, states.split(), strict=True)
    ]
    families = {
        f"hypercache_dist_{name}": {"series": [n if isinstance(n, dict) else {"value": n}]}
        for name, n in metrics
    }
    well = survey()
    statuses = [*well.statuses]
    statuses[at] = attrs.evolve(statuses[at], body=status(node, **fields))
    return attrs.evolve(
        well,
        statuses=statuses,
        members=[Answer(NODES[at], {"members": rows})],
        rings=[Answer(each, RING) for each in NODES],
        stats=[Answer(NODES[at], {"metrics": families})],
    )


def findings_in(asked):
    return check_data(Situation.of(asked))


def found(asked):
    """Return the problems, as (word, seen, advice)."""
    return [(each.word, each.seen, each.advice) for each in findings_in(asked) if each.word != "ok"]


def test_all_is_well():
    assert found(seen_by("n1")) == []
    assert found(survey()) == [], "without the answers about details"


def with_fields(asked, **by_node):
    """Return a survey in which nodes report further fields of their status."""
    statuses = [
        attrs.evolve(each, body=each.body and each.body | by_node.get(each.member.id, {}))
        for each in asked.statuses
    ]
    return attrs.evolve(asked, statuses=statuses)


def on_disks(node, states="alive alive alive", metrics=(), **fields):
    """As `seen_by`, but all nodes have a disk."""
    others = {each.id: {"disk": DISK} for each in NODES if each.id != node}
    return with_fields(seen_by(node, states, metrics, **{"disk": DISK} | fields), **others)


def test_a_possible_loss_names_its_span_until_it_is_acknowledged():
    loss = {"partitions": 171, "from_ms": 900_700, "until_ms": 960_000}
    asked = seen_by("n3", loss=loss, uptime_s=3 * DAY_S)
    later = {"loss": loss | {"from_ms": 901_500, "until_ms": 961_200}}
    [(word, seen, advice)] = found(with_fields(asked, n1=later))
    assert word == "WRONG"
    assert seen.startswith(
        "writes to 33 % of the keys may be lost if they were made from 1970-01-01 00:15:00 UTC to "
        "1970-01-01 00:16:02 UTC"
    )
    assert seen.endswith("n1, n3")
    assert "import no backup" in advice
    assert advice.endswith("hypercache acknowledge-loss")
    [(_, seen, advice)] = found(with_fields(asked, n1={"loss": loss | {"from_ms": 0}}))
    assert "made at any time up to 1970-01-01 00:16:00 UTC" in seen
    assert "import --skip-existing" in advice
    assert found(with_fields(asked, n3={"wall_ms": 2000 * DAY_S}))[0][0] == "LOOK"
    assert found(with_fields(asked, n3={"loss": None})) == []


def test_owners_without_a_disk_are_named_if_others_have_one():
    asked = seen_by("n1", disk=DISK)
    [(word, seen, _)] = found(asked)
    assert (word, seen.startswith("there is no --data-dir on n2, n3, so")) == ("LOOK", True)
    [_, (_, seen, _)] = found(with_fields(asked, n3={"role": "coordinator"}))
    assert seen.startswith("there is no --data-dir on n2, so")


def test_a_void_member_is_named_with_what_that_costs():
    asked = seen_by("n1", "alive alive dead")
    assert found(asked) == []
    ring = RING | {"nodes": [each | {"void": each["id"] == "n3"} for each in RING["nodes"]]}
    [(word, seen, _)] = found(attrs.evolve(asked, rings=[Answer(x, ring) for x in NODES]))
    assert word == "LOOK"
    assert seen.startswith("the replicas of n3 are void")


@pytest.mark.parametrize(("tombstone_mib", "is_blamed"), [(40, False), (112, True)])
def test_a_full_node_blames_tombstones_only_if_they_count(tombstone_mib, is_blamed):
    sizes = {"tombstone_bytes": tombstone_mib * MIB, "tombstone_bytes_max": 32 * MIB}
    [(_, seen, advice)] = found(seen_by("n1", memory_max=100 * MIB, memory_bytes=99 * MIB, **sizes))
    assert seen.endswith("80.0 MiB of it for tombstones") == is_blamed
    assert ("--tombstone-bytes-max" in advice) == is_blamed


def test_state_is_reported_from_half_of_its_limit_with_its_place():
    def state(mib, **more):
        largest = {"keys": "Redis database 1", "advice": "use --resp-evict 1"}
        sizes = {"protected_bytes": mib * MIB, "protected_bytes_max": 80 * MIB}
        return found(seen_by("n1", largest_state=largest, **sizes, **more))

    assert state(40) == []
    [(word, seen, advice)] = state(41)
    assert word == "LOOK"
    assert seen == "most state is in Redis database 1; n1 holds 41.0 MiB of the 80.0 MiB allowed"
    assert advice.endswith("use --resp-evict 1")
    [(word, _, _)] = state(80, metrics=[("full_refusals_total", 100)])
    assert word == "WRONG"


def test_scripts_that_were_refused():
    [(word, seen, advice)] = found(seen_by("n2", metrics=[("scripts_without_lua_total", 68)]))
    assert (word, seen, "pip install lupa" in advice) == ("WRONG", "n2 has refused 68", True)


def test_records_that_were_set_aside():
    [(word, seen, advice)] = found(on_disks("n2", disk=DISK | {"set_aside_bytes": 3 * MIB}))
    assert (word, seen.endswith("in .old or .damaged files on n2 (3.0 MiB)")) == ("LOOK", True)
    assert "hypercache restore DIR" in advice


@pytest.mark.parametrize("trouble", [{"disk_failures": 1}, {"disk_behind_s": 40}])
@pytest.mark.parametrize(
    ("numbers", "words"), [((90, 100, 110), ["LOOK"]), ((105, 110), []), ((10, 50, 90), [])]
)
def test_a_disk_that_works_now_is_reported_after_repeated_trouble(trouble, numbers, words):
    samples = [sample(each, **(trouble if each in numbers else {})) for each in range(120)]
    problems = found(attrs.evolve(on_disks("n2"), samples={"n2": samples}))
    assert [word for word, seen, _ in problems if seen.startswith("n2 saves now")] == words


def disk_with(needed_mib, *, is_full=False):
    """Return the status of a disk of which 100 MiB are usable."""
    return DISK | {"needed_bytes": needed_mib * MIB, "usable_bytes": 100 * MIB, "is_full": is_full}


@pytest.mark.parametrize(
    ("disk", "memory_mib", "word", "need"),
    [
        (disk_with(79), 0, "", ""),
        (disk_with(95), 40, "", ""),
        (disk_with(81), 0, "LOOK", "81.0 MiB of disk space for its data"),
        (disk_with(1), 48, "LOOK", "120.0 MiB of disk space for its --memory-max"),
        (disk_with(101, is_full=True), 40, "WRONG", "101.0 MiB of disk space for its data"),
    ],
)
def test_a_disk_is_reported_before_it_is_too_small(disk, memory_mib, word, need):
    problems = found(on_disks("n2", disk=disk, memory_max=memory_mib * MIB))
    expected = [(word, f"n2 needs {need}, and has room for 100.0 MiB")] if word else []
    assert [each[:2] for each in problems] == expected


def test_disks():
    disk = [("journal_bytes", 1), ("journal_behind_seconds", 0.4)]
    assert found(on_disks("n2", metrics=disk)) == []
    [(word, seen, advice)] = found(on_disks("n2", metrics=[*disk, ("journal_damaged", 1)]))
    assert (word, seen) == ("LOOK", "the journal of n2 was damaged when it was loaded")
    assert advice.startswith("check the disk for errors")
    slow = [("journal_bytes", 1), ("journal_behind_seconds", 200)]
    [(word, seen, _)] = found(on_disks("n2", metrics=slow))
    assert (word, seen) == (
        "WRONG",
        "n2 has not saved its changes for 3 min, although no write has failed",
    )
    full = {"failure": "No space left on device"}
    [(_, _, advice)] = found(on_disks("n2", metrics=disk, disk=full))
    assert advice.startswith("check the --data-dir of n2"), "an earlier release names no remedy"
    [(word, seen, advice)] = found(on_disks("n2", metrics=disk, disk=full | {"remedy": "free it"}))
    assert advice.startswith("free it")
    assert (word, seen) == (
        "WRONG",
        "n2 has not saved its changes for 0 s: No space left on device",
    )


@pytest.mark.parametrize(
    ("used_mib", "metrics", "uptime_s", "word", "told"),
    [
        (50, {}, 60, "ok", "within --memory-max"),
        (95, {}, 60, "LOOK", "n2 uses 95.0 MiB of 100.0 MiB"),
        (95, {"evicted_total": 36}, 60, "WRONG", "36 values were evicted so far; n2 uses"),
        (95, {"evicted_total": 6}, 60, "LOOK", "6 values were evicted so far; n2 uses"),
        (50, {"evicted_total": 360}, 10 * DAY_S, "LOOK", "360 values were evicted so far, 2 % of"),
        (95, {"full_refusals_total": 3}, 60, "WRONG", "nodes refuse writes, 3 per hour; n2 uses"),
        (95, {"full_refusals_total": 3}, 10 * DAY_S, "LOOK", "n2 uses 95.0 MiB of 100.0 MiB"),
        (50, {"full_refusals_total": 3}, 60, "ok", "within --memory-max"),
    ],
)
def test_memory(used_mib, metrics, uptime_s, word, told):
    """There are 64 keys with two owners each; the other two nodes hold three replicas each."""
    fields = {"memory_bytes": used_mib * MIB, "memory_max": 100 * MIB, "keys": 122}
    asked = seen_by("n2", metrics=metrics.items(), uptime_s=uptime_s, **fields)
    [memory] = [each for each in findings_in(asked) if each.check.startswith("there is memory")]
    assert (memory.word, memory.seen.startswith(told)) == (word, True), memory.seen
    assert ("--memory-max on all nodes" in memory.advice) == (word != "ok")


@pytest.mark.parametrize(
    ("left_s", "word", "told"),
    [
        (30 * DAY_S, "ok", "valid for at least a week"),
        (5 * DAY_S, "LOOK", "n1: expires in 5 days"),
        (DAY_S, "WRONG", "n1: expires in 24 h"),
        (-1, "WRONG", "n1: has expired"),
    ],
)
def test_certificates(left_s, word, told):
    ends_s = status("n1")["wall_ms"] / 1000 + left_s
    asked = seen_by("n1", metrics=[("certificate_expiry_timestamp_seconds", ends_s)])
    [certificates] = [each for each in findings_in(asked) if each.check == "certificates last"]
    assert (certificates.word, certificates.seen) == (word, told)


@pytest.mark.parametrize(
    ("wanted", "word", "headline"),
    [(2, "LOOK", "Node n3 owns no keys"), (3, "WRONG", "Keys have only 2 replicas of 3")],
)
def test_an_idle_node_is_wrong_while_keys_lack_replicas(wanted, word, headline):
    asked = seen_by("n3", role="coordinator", replication_factor=wanted)
    [finding] = [each for each in findings_in(asked) if each.word != "ok"]
    assert (finding.word, finding.headline) == (word, headline)
    assert finding.advice.startswith("run hypercache plan join n3 --commit")
    assert ("hypercache drain n3" in finding.advice) == (word == "LOOK")


def test_a_node_that_is_joining_is_not_idle():
    asked = seen_by("n3", role="coordinator", replication_factor=3)
    ring = RING | {"change": {"text": "n3 joins", "join": ["n3"]}}
    assert found(attrs.evolve(asked, rings=[Answer(each, ring) for each in NODES])) == []


FULL = {"memory_bytes": 99 * MIB, "memory_max": 100 * MIB}
EXPIRY = "certificate_expiry_timestamp_seconds"


@pytest.mark.parametrize(
    ("asked", "headline"),
    [
        (
            seen_by("n2", loss={"partitions": 171, "from_ms": 0, "until_ms": 960_000}),
            "Writes to 33 % of the keys may be lost",
        ),
        (seen_by("n2", **FULL), "Node n2 is low on memory"),
        (seen_by("n2", metrics=[("evicted_total", 9)]), "Keys were evicted because memory is full"),
        (
            seen_by("n2", metrics=[("evicted_total", 9), ("full_refusals_total", 3)], **FULL),
            "Writes are refused because memory is full",
        ),
        (on_disks("n2", disk={"failure": "full"}), "Node n2 is not saving to disk"),
        (on_disks("n2", metrics=[("journal_damaged", 1)]), "Node n2 had a damaged journal"),
        (seen_by("n1", disk=DISK), "Nodes n2, n3 have no disk"),
        (seen_by("n2", metrics=[(EXPIRY, 1000 + 5 * DAY_S)]), "A certificate expires in 5 days"),
        (seen_by("n2", metrics=[(EXPIRY, 999)]), "A certificate has expired"),
        (seen_by("n3", role="coordinator"), "Node n3 owns no keys"),
    ],
)
def test_the_headline_says_what_is_wrong(asked, headline):
    assert [each.headline for each in findings_in(asked) if each.word != "ok"] == [headline]


async def test_the_command_begins_with_what_is_wrong():
    world = three_nodes()
    world.environment = {"HYPERCACHE_TARGET": "n1:1"}
    world.nodes["n3:1"]["status"] = status("n3", release="0.2.0")
    world.nodes["n2:1"]["status"] = status("n2", role="coordinator")
    ran = await world.run("doctor")
    assert ran.code == 1
    words = [line.split("\t")[0] for line in ran.out.decode().splitlines()]
    assert words == ["", "WRONG", "LOOK", *["ok"] * 23]


def test_a_wrong_clock_is_found_by_the_nodes_though_their_answers_are_slow():
    asked = seen_by("n2", metrics=[("clock_offset_seconds", -0.4)], wall_ms=999_600)
    slow = [attrs.evolve(each, took_s=2.0) for each in asked.statuses]
    [clocks] = [each for each in diagnose(attrs.evolve(asked, statuses=slow)) if not each.ok]
    assert (clocks.check, clocks.seen) == ("clocks agree", "n2 is 400 ms behind most others")


@pytest.mark.parametrize(
    ("script_s", "cause"), [(0, "trouble with their disks"), (3, "the long script on n1")]
)
def test_an_unreadable_database_is_blamed_on_a_long_script_if_there_is_one(script_s, cause):
    asked = seen_by("n1", metrics=[("ordered_script_seconds", script_s)])
    rows = [{"database": 16, "error": "no answer", "is_damaged": False}]
    [(_, _, advice)] = found(attrs.evolve(asked, databases=Answer(NODES[0], {"databases": rows})))
    assert cause in advice


@pytest.mark.parametrize(("row_mib_max", "words"), [(17, ["LOOK"]), (20, [])])
def test_rows_are_compared_with_their_own_limit(row_mib_max, words):
    sizes = {"memory_max": 20 * MIB, "memory_bytes": 16 * MIB, "row_bytes": 16 * MIB}
    problems = found(seen_by("n1", row_bytes_max=row_mib_max * MIB, **sizes))
    assert [word for word, _, _ in problems] == words


@pytest.mark.parametrize(("keys", "is_ordered"), [(3, True), (50_000, False)])
def test_ordered_databases_that_fill_the_memory_are_named(keys, is_ordered):
    sizes = {"memory_max": 20 * MIB, "memory_bytes": 19 * MIB, "ordered_records": 900}
    [(_, seen, advice)] = found(seen_by("n1", keys=keys, metrics=[("evicted_total", 3)], **sizes))
    assert seen.startswith("3 values were evicted so far; ")
    assert seen.endswith(f"for ordered databases and {keys:,} other keys")
    assert advice.startswith("let the queues of the ordered databases") == is_ordered
    assert ("TTLs" in advice) != is_ordered
