"""The doctor's findings about load: refusals, headroom, and the memory of processes."""

import attrs
import pytest

from cluster.management.diagnosis.advice import RATES_OF_A_LEADER
from cluster.management.diagnosis.answers import Answer, SurveyedMember
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Survey
from tests.cli.commands.test_survey import status
from tests.core.telemetry.test_history import sample
from tests.management.diagnosis.test_data_checks import MIB, seen_by, timers

HEADROOM = "the others can take the load of a node"
REFUSALS = "no requests are refused for overload"
CONTAINERS = "nodes fit into their containers"


def minutes(count, **fields):
    """Return the samples of this many minutes, 5 s each."""
    return [sample(number, **fields) for number in range(round(12 * count))]


def with_samples(*samples):
    """Return a survey of as many nodes as there are lists of samples."""
    by_id = {f"n{number}": each for number, each in enumerate(samples, 1)}
    statuses = [Answer(SurveyedMember(each, f"{each}:1"), status(each)) for each in by_id]
    return Survey((), statuses, [], samples=by_id)


def loaded(*busy):
    """Return a survey of nodes that were busy for these parts of the last minute."""
    return with_samples(*(minutes(1, busy=each) for each in busy))


def finding(asked, check):
    [found] = [each for each in diagnose(asked) if each.check == check]
    return found


LOADS = [
    ("ok", [0.38] * 3),
    ("LOOK", [0.42] * 3),
    ("LOOK", [0.7] * 3),
    ("ok", [0.7] * 12),
    ("LOOK", [0.88] * 12),
    ("LOOK", [0.55] * 2),
    ("ok", [0.95]),
    ("ok", [0.7, 0.1, 0.1]),
    ("LOOK", [0.95, 0.1, 0.1]),
    ("LOOK", [0.6, 0.6, 0.6, *[0.05] * 9]),
    ("LOOK", [0.7, None, None]),
    ("ok", [0.7, *[None] * 11]),
    ("ok", [None] * 3),
]
"""The doctor's word for nodes that are this busy. None: a node of 0.3.0, which does not tell."""


@pytest.mark.parametrize(("word", "busy"), LOADS)
def test_the_headroom_of_clusters_of_any_size_and_load(word, busy):
    assert finding(loaded(*busy), HEADROOM).word == word


def test_the_finding_names_the_busiest_node_and_those_that_do_not_tell():
    found = finding(loaded(0.7, 0.8, None), HEADROOM)
    assert (found.word, found.nodes) == ("LOOK", ("n2",))
    assert found.seen.startswith("n2 was 80 % busy in the last minute; if a node fails")
    assert found.seen.endswith("; not measured: n3")
    assert finding(loaded(None, None), HEADROOM).headline == "The load is not known"
    assert finding(loaded(0.95), HEADROOM).headline == "No other node shares the load"


def test_nodes_that_own_nothing_give_no_headroom():
    asked = loaded(*[0.7] * 12)
    gateways = [
        attrs.evolve(each, body=each.body | {"role": "coordinator"}) for each in asked.statuses[3:]
    ]
    asked = attrs.evolve(asked, statuses=[*asked.statuses[:3], *gateways])
    assert finding(asked, HEADROOM).word == "LOOK"


def test_neither_a_past_load_nor_the_start_of_a_node_is_a_reason_to_look():
    past = [*minutes(9, busy=1.0), *minutes(1, busy=0.1)]
    starting = minutes(0.25, busy=1.0)
    assert finding(with_samples(past, past, starting), HEADROOM).word == "ok"


def test_refusals_are_wrong_for_a_minute_and_then_worth_a_look():
    calm = minutes(1, shed=0)
    burst = minutes(0.5, shed=500)
    of_earlier_release = minutes(1)
    now = finding(with_samples(calm, [*calm, *burst], of_earlier_release), REFUSALS)
    assert (now.word, now.seen) == ("WRONG", "n2 refused 3,000 in the last minute")
    later = finding(with_samples(calm, [*burst, *calm], of_earlier_release), REFUSALS)
    assert (later.word, later.seen) == ("LOOK", "n2 refused 3,000 in the last ten minutes")
    assert finding(with_samples(calm, calm, of_earlier_release), REFUSALS).word == "ok"


def led_by(leader, asked):
    metrics = {"hypercache_dist_ordered_led": {"series": [{"value": 1}]}}
    member = SurveyedMember(leader, f"{leader}:1")
    return attrs.evolve(asked, stats=[Answer(member, {"metrics": metrics})])


@pytest.mark.parametrize("check", [HEADROOM, REFUSALS])
def test_more_nodes_are_not_advised_against_the_load_of_a_leader(check):
    calm = minutes(1, busy=0.3)
    asked = with_samples(calm, minutes(1, busy=0.95, shed=5), calm)
    advice = finding(led_by("n2", asked), check).advice
    assert advice.startswith("slow down the busiest clients"), "nothing shows the kind of load"
    assert "if most commands go to an ordered database" in advice
    assert "one core of its leader (n2)" in advice
    assert RATES_OF_A_LEADER in advice
    for other in (asked, led_by("n1", asked)):
        advice = finding(other, check).advice
        assert "leader" not in advice
        assert "add nodes only if all are about equally busy" in advice


def test_a_leader_whose_timers_are_late_is_known_by_its_metric():
    asked = seen_by("n2", metrics=[("ordered_led", 1), ("loop_lag_seconds", timers(*[0.2] * 20))])
    asked = attrs.evolve(asked, samples={"n2": minutes(1, busy=0.9, cpu_s=4.5)})
    assert "its leader (n2)" in finding(asked, "nodes are not overloaded").advice


def in_container(resident_mib, **fields):
    sizes = {"resident_memory_bytes": resident_mib * MIB, "container_memory_bytes": 500 * MIB}
    return seen_by("n1", metrics=sizes.items(), **fields)


def test_a_process_near_the_limit_of_its_container():
    """Of 500 MiB, 410 are worth a look; without `--memory-max` 360 already are."""
    assert finding(in_container(390), CONTAINERS).word == "ok"
    assert finding(in_container(340, memory_max=0), CONTAINERS).word == "ok"
    assert finding(in_container(360, memory_max=0), CONTAINERS).word == "LOOK"
    found = finding(in_container(410), CONTAINERS)
    assert (found.word, found.seen) == ("LOOK", "n1 uses 410.0 MiB of 500.0 MiB")


def test_failed_accepts_are_reported_while_they_are_in_the_samples():
    calm = minutes(1, busy=0.1)
    asked = with_samples(calm, [sample(0, failed_accepts=3), *calm], calm)
    found = finding(asked, "nodes accept connections")
    assert (found.word, found.nodes) == ("LOOK", ("n2",))
    assert "open files" in found.seen


def test_refusals_of_an_idle_node_are_not_blamed_on_clients():
    calm = minutes(1, busy=0.1)
    advice = finding(with_samples(calm, [*calm, sample(12, busy=0.1, shed=9)]), REFUSALS).advice
    assert "pauses" in advice
    assert "busiest clients" not in advice


PAUSE = sample(12, seconds=18.7, busy=0.1, shed=0)
RESUMED = sample(13, seconds=1.3, busy=0.9, shed=168)


@pytest.mark.parametrize("samples", [[PAUSE, RESUMED], [attrs.evolve(PAUSE, shed=168)]])
def test_refusals_right_after_a_pause_are_no_overload(samples):
    calm = minutes(1, busy=0.1)
    found = finding(with_samples(calm, [*calm, *samples]), REFUSALS)
    assert (found.word, found.nodes) == ("LOOK", ("n2",))
    assert found.seen == "n2 refused 168 in the last minute, after a pause of at least 13 s"
    assert "pause" in found.headline
    assert "busiest clients" not in found.advice


@pytest.mark.parametrize(
    "samples",
    [
        [PAUSE, RESUMED, sample(14, busy=1.0, shed=5)],
        [attrs.evolve(PAUSE, busy=1.0), RESUMED],
    ],
)
def test_a_pause_does_not_hide_an_overload(samples):
    found = finding(with_samples([PAUSE, RESUMED], samples), REFUSALS)
    assert (found.word, found.seen.count("pause")) == ("WRONG", 1)


def test_a_flood_names_an_ordered_key_as_its_client_selects_it():
    top = {"client": "web", "client_share": 1, "key": "redis-db16:jobs", "key_share": 1}
    survey = seen_by("n1", metrics=[("large_write_bytes_per_second", 9 * MIB)])
    survey = attrs.evolve(survey, samples={"n1": minutes(1, busy=0.9)}, large_writes={"n1": top})
    assert "'ordered 0:jobs'" in finding(survey, "large values are written sparingly").seen
