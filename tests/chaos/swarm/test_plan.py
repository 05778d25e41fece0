"""The plans that seeds draw, and the options that choose parts of them or kinds of faults."""

import re
from pathlib import Path

import attrs
import pytest

from chaos._selftest.swarm.draw import SITES, draw
from chaos._selftest.swarm.kinds import DEFAULT_KINDS, KINDS, chosen_kinds, text_of
from chaos._selftest.swarm.loads.counts import COUNTING
from chaos._selftest.swarm.loads.expiry import EXPIRY, LATE_RENEWALS
from chaos._selftest.swarm.loads.fills import FILLS
from chaos._selftest.swarm.loads.large import large_size
from chaos._selftest.swarm.loads.ordered import ALONE, OWN_LIMITS, WITH_ORDERED
from chaos._selftest.swarm.loads.saturation import FLOOD, SATURATION
from chaos._selftest.swarm.loads.shared_cache import SHARED_CACHE
from chaos._selftest.swarm.plan import ENDS_A_NODE, SAFETY_S, PlanSelection
from chaos._selftest.swarm.trials.fresh_clients import FRESH_CLIENTS
from chaos._selftest.swarm.trials.lock_line import LOCK_LINE
from chaos._selftest.swarm.trials.long_absence import ABSENCE
from chaos._selftest.swarm.trials.spare_memory import SPARE
from chaos.clients.workload import KINDS as KINDS_OF_OPERATIONS
from chaos.world import World
from chaos.world.faults import Faults

ALL_KINDS = tuple(kind for kind in KINDS if kind != "only_ordered")
SEEDS = range(300)
SMALL_SEEDS = [seed for seed in SEEDS if not large_size(seed)]
"""Seeds whose plans have all the usual loads; see `test_large` for the others."""
ORDINARY = tuple(
    kind
    for kind in DEFAULT_KINDS
    if kind not in (*WITH_ORDERED, EXPIRY, FILLS, SHARED_CACHE, *OWN_LIMITS)
)


@pytest.mark.slow
def test_a_seed_always_draws_the_same_plan():
    assert [draw(seed) for seed in range(20)] == [draw(seed) for seed in range(20)]
    assert len({str(draw(seed)) for seed in range(20)}) == 20


@pytest.mark.slow
def test_steps_lie_in_the_first_phase_in_order_of_time():
    for seed in SEEDS:
        steps = draw(seed, ALL_KINDS).steps
        assert [step.number for step in steps] == list(range(1, len(steps) + 1))
        assert [step.at_s for step in steps] == sorted(step.at_s for step in steps)
        assert all(0.0 < step.at_s <= step.end_s <= SAFETY_S for step in steps)


@pytest.mark.slow
def test_no_more_nodes_end_or_stay_broken_than_every_key_survives():
    plans_with_loss = 0
    for seed in SEEDS:
        plan = draw(seed)
        minority = (plan.options["replication_factor"] - 1) // 2
        broken = {*plan.lost, *([plan.outcast.node] if plan.outcast else [])}
        assert len(broken) == len(plan.lost) + bool(plan.outcast)
        assert len(broken) <= minority
        assert plan.options["replication_factor"] <= plan.nodes
        plans_with_loss += bool(plan.lost)
    assert plans_with_loss > 20


@pytest.mark.slow
def test_memory_is_lost_and_comes_back_unless_it_is_asked_for_otherwise():
    def count_restarts(kinds):
        return sum(
            step.method in ENDS_A_NODE and step.undo == "restart"
            for seed in SEEDS
            for step in draw(seed, kinds).steps
        )

    assert count_restarts(chosen_kinds("-memory_loss,-ring")) == 0
    assert count_restarts(DEFAULT_KINDS) > 50


@pytest.mark.slow
def test_every_kind_of_fault_is_drawn_and_most_plans_have_several_that_overlap():
    drawn, overlapping = set(), 0
    for seed in SEEDS:
        plan = draw(seed, ALL_KINDS)
        drawn.update(plan.kinds)
        assert 1 <= len(plan.kinds) < len(ALL_KINDS)
        spans = [(step.at_s, step.end_s) for step in plan.steps]
        overlapping += any(a[0] < b[0] < a[1] for a in spans for b in spans)
    assert drawn == set(ALL_KINDS)
    assert overlapping > 0.8 * len(SEEDS)


def test_a_new_kind_leaves_the_draws_of_the_others_as_they_were():
    def drops(plan):
        return [attrs.evolve(step, number=0) for step in plan.steps if step.method == "drop"]

    kinds = ("delay", "drop")  # the new kind draws first
    plans = [plan for seed in range(50) if (plan := draw(seed, kinds)).kinds == kinds]
    assert plans
    for plan in plans:
        before = drops(draw(plan.seed, ("drop",)))
        assert 0 < len(before) < len(plan.steps)
        assert drops(plan) == before


@pytest.mark.slow
def test_where_the_ring_changes_replicas_move_at_every_pace():
    plans = [plan for seed in SEEDS if "ring" in (plan := draw(seed, ORDINARY)).kinds]
    paces = [plan.options["rebalance_rate"] for plan in plans]
    assert set(paces) == {0, 300, 2_000, 1_200, 8_000, None}, "four times as fast with disks"
    assert 0.1 < paces.count(None) / len(paces) < 0.3


@pytest.mark.slow
def test_methods_and_arguments_are_those_of_the_world():
    for seed in SEEDS:
        for step in draw(seed, ALL_KINDS).steps:
            is_method = hasattr(Faults, step.method) or hasattr(World, step.method)
            assert is_method or step.method in (LATE_RENEWALS, FLOOD), step


@pytest.mark.slow
def test_the_sites_are_those_that_the_product_asks_for():
    asked = set()
    for path in sorted(Path("cluster").rglob("*.py")):
        asked.update(re.findall(r'buggify\(\s*"(\w+)"', path.read_text()))
    assert asked == set(SITES)
    assert len(SITES) >= 8


def is_atomic(load):
    """Whether a load has keys of its own, at level LINEARIZABLE."""
    return load.options.get("levels") == ("LINEARIZABLE",)


def is_mixed(load):
    return load.options.get("mixed", False) and not is_cold(load) and not is_for_redis(load)


def is_for_redis(load):
    options = load.options
    return "redis" in options or options.get("key_prefix") == "r" or options == COUNTING


def is_cold(load):
    """Whether a load is for worlds with disks: keys that are rarely written, or a lock."""
    return load.options.get("key_prefix") == "cold" or load.options.get("lock") == "token"


@pytest.mark.slow
def test_in_half_of_the_plans_locks_counters_and_sessions_expire():
    loads = [load.options for seed in range(100) for load in draw(seed).loads]
    assert 35 < sum(load.get("lock") == "job" for load in loads) < 65
    kinds = {(kind, load.get("redis", False)) for load in loads for kind in load.get("mix", ())}
    assert {("hit", False), ("pop", False)} <= kinds
    for kind in ("add_ttl", "keep_ttl", "incr_ttl", "expire", "delete"):
        assert {(kind, False), (kind, True)} <= kinds


@pytest.mark.slow
def test_two_plans_in_five_saturate_nodes_by_all_kinds_of_calls():
    plans = [plan for seed in range(100) if SATURATION in (plan := draw(seed)).kinds]
    assert 30 <= len(plans) <= 50
    assert all(any(step.method == "limit_cpu" for step in plan.steps) for plan in plans)
    kinds = {step.options["kind"] for plan in plans for step in plan.steps if step.method == FLOOD}
    assert kinds == {"values", "counters", "locks", "redis", "ordered"}


@pytest.mark.slow
def test_exactly_the_plans_with_a_redis_port_count():
    for plan in map(draw, range(20)):
        assert (plan.loads[-1].options == COUNTING) == ("resp" in plan.options)


@pytest.mark.slow
def test_in_most_plans_clients_duel_for_registers_and_counters():
    duels = [
        load.options
        for seed in SMALL_SEEDS
        for load in draw(seed, ORDINARY).loads
        if is_atomic(load)
    ]
    assert 0.5 < len(duels) / len(SMALL_SEEDS) < 0.7
    assert all(load["mix"].keys() >= {"get", "replace", "incr"} for load in duels)
    assert all(load["clients"] > 2 and load["keys"] <= 5 for load in duels)


@pytest.mark.slow
def test_in_the_other_plans_all_levels_meet_on_the_same_keys():
    plans = [draw(seed, ORDINARY).loads for seed in SMALL_SEEDS]
    assert all(sum(is_atomic(load) or is_mixed(load) for load in loads) == 1 for loads in plans)
    mixed = [load.options for loads in plans for load in loads if is_mixed(load)]
    levels = {level for load in mixed for several in load["levels"] for level in several.split("+")}
    assert levels == {"ONE", "QUORUM", "ALL", "LINEARIZABLE"}
    assert 0.4 < sum("incr" in load["mix"] for load in mixed) / len(mixed) < 0.6
    unused = set(KINDS_OF_OPERATIONS) - {kind for load in mixed for kind in load["mix"]}
    assert unused == {"add_ttl", "keep_ttl", "incr_ttl", "hit", "pop", "fill"}, "in other loads"


@pytest.mark.slow
def test_a_third_of_the_plans_has_redis_clients_and_most_of_these_have_subscribers():
    plans = [[one.options for one in draw(seed, ORDINARY).loads] for seed in SMALL_SEEDS]
    redis = [load for loads in plans for load in loads if "subscribers" in load]
    assert 0.25 < len(redis) / len(SMALL_SEEDS) < 0.45
    assert sum(load["subscribers"] > 0 for load in redis) > len(redis) / 2
    assert 0.45 < sum("readonly" in load for load in redis) / len(redis) < 0.75


@pytest.mark.slow
def test_in_a_third_of_the_plans_nothing_ends_and_in_some_touches_outlive_values():
    lasting = outliving = 0
    for seed in SMALL_SEEDS:
        loads = [
            load.options
            for load in draw(seed, ORDINARY).loads
            if not (is_atomic(load) or is_mixed(load) or is_cold(load) or is_for_redis(load))
        ]
        kinds = {kind for load in loads for kind in load["mix"]}
        lasting += kinds.isdisjoint({"set_ttl", "touch", "delete", "delete_many"})
        longest_ttls_s = [load["ttl_s"][1] for load in loads if "set_ttl" in load["mix"]]
        shortest_touches_s = [load["ttl_s"][0] for load in loads if "touch" in load["mix"]]
        outliving += bool(longest_ttls_s and shortest_touches_s) and max(
            shortest_touches_s
        ) >= 2 * min(longest_ttls_s)
    assert 0.25 < lasting / len(SMALL_SEEDS) < 0.45
    assert outliving > 0.15 * len(SMALL_SEEDS)


@pytest.mark.slow
def test_three_plans_in_ten_use_ordered_databases_and_the_others_stay_as_they_are():
    plans = [draw(seed) for seed in SEEDS]
    others = [plan for plan in plans if all("database" not in one.options for one in plan.loads)]
    assert 0.6 < len(others) / len(plans) < 0.8
    kinds = tuple(kind for kind in DEFAULT_KINDS if kind not in WITH_ORDERED)
    assert all(plan == draw(plan.seed, kinds) for plan in others)


@pytest.mark.slow
def test_plans_with_only_ordered_databases_have_no_other_clients_but_all_faults():
    plans = [draw(seed, chosen_kinds("+only_ordered")) for seed in SEEDS]
    assert all(plan.loads and plan.nodes <= 6 for plan in plans)
    assert all("database" in load.options for plan in plans for load in plan.loads)
    assert {kind for plan in plans for kind in plan.kinds} >= {*DEFAULT_KINDS} - {
        "lost_writes",
        *OWN_LIMITS,
        SPARE,
        LOCK_LINE,
        FRESH_CLIENTS,
    }
    assert 0.1 < sum("memory_max_bytes" in plan.options for plan in plans) / len(plans) < 0.2


@pytest.mark.slow
def test_trials_are_played_by_default_and_have_the_limits_of_their_own_kind():
    plans = [draw(seed) for seed in SEEDS]
    for kind in (SPARE, LOCK_LINE, FRESH_CLIENTS, *OWN_LIMITS):
        assert sum(kind in plan.kinds for plan in plans) > 5
    assert all(len({SPARE, *OWN_LIMITS}.intersection(plan.kinds)) <= 1 for plan in plans)
    assert all(ALONE.isdisjoint(plan.kinds) for plan in plans if SPARE in plan.kinds)
    evictions = {plan.options.get("eviction") for plan in plans if ABSENCE in plan.kinds}
    assert evictions == {"lfu", "none", None}


@pytest.mark.slow
def test_timers_are_drawn_and_in_most_plans_some_are_much_shorter_than_usual():
    usual = {"hint_ttl_s": 10800.0, "probe_interval_s": 1.0, "sync_interval_s": 10.0}
    drawn = [draw(seed).options for seed in SEEDS]
    for name, usual_s in usual.items():
        assert {usual_s} < {options[name] for options in drawn}
    assert all(options["probe_timeout_s"] < options["probe_interval_s"] for options in drawn)
    short = [o for o in drawn if any(o[name] < usual[name] for name in usual)]
    assert len(short) > len(drawn) / 2


@pytest.mark.slow
def test_clocks_are_never_so_wrong_that_no_time_to_live_can_be_checked():
    for seed in SEEDS:
        skews = [step for step in draw(seed).steps if step.method == "skew"]
        assert all(abs(step.options["ms"]) <= 250 for step in skews)
        assert len({step.subjects for step in skews}) == len(skews)


# ---------------------------------------------------------------------- selections


def test_a_selection_names_a_smaller_plan_and_is_found_again():
    whole = next(plan for plan in map(draw, SEEDS) if len(plan.steps) > 4 and len(plan.sites) > 1)
    small = whole.select(PlanSelection.parse(f"2,4/1/{whole.sites[0]}"))
    assert [step.number for step in small.steps] == [2, 4]
    assert small.sites == whole.sites[:1]
    selection = small.selection_of(whole)
    assert whole.select(PlanSelection.parse(str(selection))) == small


@pytest.mark.parametrize(
    "text", ["3,7", "*", "3,7/1", "*/1", "-", "*/*/link_redials_late", "1/-/-"]
)
def test_a_selection_is_its_text(text):
    assert str(PlanSelection.parse(text)) == text


def test_the_whole_plan_is_a_star():
    plan = draw(1)
    assert str(plan.selection_of(plan)) == "*"
    assert plan.select(PlanSelection.parse("*")) == plan


def test_a_selection_of_what_is_not_there_is_refused():
    plan = draw(1)
    with pytest.raises(ValueError, match="no step '999'; it has 1, 2"):
        plan.select(PlanSelection.parse("999"))
    with pytest.raises(ValueError, match="no site 'x'"):
        plan.select(PlanSelection.parse("*/*/x"))
    with pytest.raises(ValueError, match="STEPS/LOADS/SITES"):
        PlanSelection.parse("1/2/3/4")


def test_a_plan_can_be_read():
    text = "\n".join(draw(1).lines())
    assert re.search(r"\d+ nodes: replication_factor=3", text)
    assert re.search(r" \d +\d+\.\d\d s to +\d+\.\d\d s +\w+\(", text)


# ---------------------------------------------------------------------- kinds


def test_kinds_are_added_taken_away_or_listed():
    assert {*chosen_kinds("+duplicate_requests")} == {*DEFAULT_KINDS, "duplicate_requests"}
    assert chosen_kinds("-drop,-pause") == tuple(
        kind for kind in DEFAULT_KINDS if kind not in ("drop", "pause")
    )
    assert chosen_kinds("pause,drop") == ("drop", "pause")


@pytest.mark.parametrize(
    "text", ["+duplicate_requests", "-drop,-pause", "drop,cut", "-memory_loss,-lag"]
)
def test_kinds_have_a_text_that_chooses_them(text):
    assert chosen_kinds(text_of(chosen_kinds(text))) == chosen_kinds(text)
    assert text_of(DEFAULT_KINDS) == ""


@pytest.mark.parametrize("text", ["rain", "+rain", "drop,-drop"])
def test_unknown_kinds_and_none_at_all_are_refused(text):
    with pytest.raises(ValueError, match=r"unknown fault kind|disables all"):
        chosen_kinds(text)


# ---------------------------------------------------------------------- bursts


@pytest.mark.slow
def test_every_plan_has_bursts_and_most_have_one_on_a_key_of_a_node_that_is_away():
    plans = [draw(seed, ORDINARY) for seed in range(100)]
    bursts = [[step.options for step in plan.steps if step.method == "burst"] for plan in plans]
    assert all(bursts)
    assert all(plan.steady_burst for plan in plans)
    assert sum(any(each["away"] for each in some) for some in bursts) > 70
    ways = {way for some in bursts for each in some for way in each["ways"]}
    assert ways == {"direct", "coordinator", "redis"}


@pytest.mark.slow
def test_bursts_need_no_redis_port_if_that_kind_is_left_out():
    kinds = chosen_kinds("-redis,-ordered,-full_memory")
    assert not any("resp" in draw(seed, kinds).options for seed in range(30))


@pytest.mark.slow
def test_default_plans_have_one_or_two_shared_caches():
    hosts = {load.options.get("hosts") for seed in range(20) for load in draw(seed).loads}
    assert hosts == {None, 1, 2}
