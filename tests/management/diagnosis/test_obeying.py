"""Advice is tested by obeying it, in simulated clusters with up to three random faults at once.

The cluster has to get well, no command may be refused, and every acknowledged write has to be there
in the end that some node still had when the operator came. `--seeds N` plays further nights.
"""

from unittest.mock import AsyncMock

import pytest
import trio

from actors.testing import run_virtual, virtual
from cluster.client.control.link import TargetsAsker
from cluster.core.ring_automation import absence
from cluster.management.diagnosis import advice, situation
from cluster.management.diagnosis.situation import BEHIND_S
from tests.cluster.kit.memory_cluster import empty_cluster, generator
from tests.management.diagnosis.kit.bad_night import NOTICED_S, BadNight
from tests.management.diagnosis.kit.operator import Operator

pytestmark = pytest.mark.swarm


@pytest.fixture(autouse=True)
def _surroundings(monkeypatch, tmp_path):
    monkeypatch.setattr(absence, "LONG_AWAY_S", absence.AWAY_S)
    monkeypatch.setattr(absence, "SYNC_INTERVALS_MIN", 1)
    monkeypatch.chdir(tmp_path)


async def random_faults(night):
    rng = night.rng
    is_by_hand = rng.random() < 0.4
    await night.begin(rng.choice((3, 3, 3, 5)), has_disks=rng.random() < 0.5, is_by_hand=is_by_hand)
    if is_by_hand and rng.random() < 0.7:
        await Operator(night).obey_until_well()
    await night.write()
    for _ in range(rng.choice((1, 2, 2, 3))):
        await night.strike()
        await trio.sleep(rng.choice((0, 1, NOTICED_S)))
        await night.write()


async def play(seed, faults):
    """Play one night; returns the operator's mistakes, and the writes lost without need."""
    async with empty_cluster(seed, boots_max=3) as cluster:
        night = BadNight(cluster, generator(seed))
        try:
            await faults(night)
            await trio.sleep(NOTICED_S)
            keepable = [key for key, nodes in (await night.holders()).items() if nodes]
            operator = Operator(night)
            await operator.obey_until_well()
            assert (night.running, night.isolated) == (night.names, {})
            async with cluster.client(timeout=10) as cache:
                found = await cache.get_many(keepable, consistency="ALL")
                await cache.set("after the night", "well", consistency="ALL")
            assert sum(map(bool, (await cluster.held("after the night")).values())) == 3
        finally:
            print("\n".join(night.diary))  # noqa: T201 - pytest shows it if the test fails
    return operator.mistakes, [key for key in keepable if key not in found]


@pytest.mark.parametrize("night", range(3))
def test_obeying_makes_the_cluster_well(any_seed, night):
    seed = 3 * any_seed + night
    assert run_virtual(play, seed, random_faults, seed=seed) == ([], []), "mistakes, lost keys"


async def a_cut_and_a_crash(night):
    """Only n2 and n3 acknowledge some writes, and then n3 is killed."""
    await night.begin(3, has_disks=False, is_by_hand=False)
    night.cut_between("n1", "n2")
    await trio.sleep(NOTICED_S)
    await night.write()
    await night.crash("n3")


async def two_crashes_beside_a_cut(night):
    """Only n3 has the last writes, and two nodes with disks would go on without it."""
    await night.begin(3, has_disks=True, is_by_hand=False, fsync_interval_s=1.0)
    await trio.sleep(NOTICED_S)
    await night.write()
    night.kill("n1")
    night.kill("n2")
    await night.cut_off("n3")


async def a_second_cluster(night):
    """A member is restarted without its options, and takes writes alone."""
    await night.begin(3, has_disks=False, is_by_hand=False)
    await night.restart_as_a_new_cluster("n1")
    await night.write()


async def a_second_cluster_behind_a_relay(night):
    await a_second_cluster(night)
    await night.hide("n1")


async def a_wrong_option(night):
    await night.begin(3, has_disks=False, is_by_hand=False)
    await night.write()
    await night.restart_with_a_wrong_option("n3")


async def a_second_cluster_with_a_full_disk(night):
    await night.begin(3, has_disks=True, is_by_hand=False)
    await night.restart_as_a_new_cluster("n1")
    await night.write()
    await night.fill_disk("n1")
    await night.write()
    await trio.sleep(NOTICED_S)


async def a_wrong_option_at_the_first_node(night):
    """Once corrected, it dials no node. The others have come to dial it only rarely."""
    await night.begin(3, has_disks=False, is_by_hand=True)
    await trio.sleep(NOTICED_S)
    await night.restart_with_a_wrong_option("n1")
    await trio.sleep(40)


async def a_first_node_without_its_disk(night):
    """It takes writes alone, and then meets nodes that have loaded their ring from a disk."""
    await night.begin(3, has_disks=True, is_by_hand=True)
    await Operator(night).obey_until_well()
    for name in ("n2", "n3"):
        await night.crash_and_restart(name)
        await trio.sleep(NOTICED_S)
    await night.cut_off("n1")
    night.kill("n1")
    await night.start("n1", data_dir=None)
    await trio.sleep(NOTICED_S)
    await night.write()


async def an_only_owner_without_a_disk(night):
    """It refuses joins, and has the only replicas."""
    await night.begin(3, has_disks=False, is_by_hand=True)
    night.kill("n1")
    await night.start("n1", data_dir=None)
    await trio.sleep(NOTICED_S)
    await night.write()


def restarting_behind_a_cut(patch):
    mending = advice.for_cuts
    restarting = "start n1, n2 again, with the same options"
    patch.setattr(advice, "for_cuts", lambda it: f"{restarting}; {mending(it)}")


def starting_before_mending(patch):
    patch.setattr(situation, "_gets_no_refusal", lambda *_: False)


def giving_up_without_export(patch):
    """Keep only the fourth step of the advice, which stops the nodes of the second cluster."""
    whole = advice.for_strays
    patch.setattr(advice, "for_strays", lambda it: whole(it).split("; ")[3])


NIGHTS = {
    a_cut_and_a_crash: restarting_behind_a_cut,
    two_crashes_beside_a_cut: starting_before_mending,
    a_second_cluster: giving_up_without_export,
}
"""Nights in which advice can do harm, each with such an advice as a planted bug."""


@pytest.mark.parametrize(
    "faults",
    [
        *NIGHTS,
        a_second_cluster_behind_a_relay,
        a_wrong_option,
        a_wrong_option_at_the_first_node,
        a_second_cluster_with_a_full_disk,
        a_first_node_without_its_disk,
        an_only_owner_without_a_disk,
    ],
)
def test_the_last_replicas_are_kept(faults, any_seed):
    assert run_virtual(play, any_seed, faults, seed=any_seed) == ([], []), "mistakes, lost keys"


@pytest.mark.parametrize("faults", NIGHTS)
def test_harmful_advice_is_found(faults, monkeypatch):
    NIGHTS[faults](monkeypatch)
    _, lost = run_virtual(play, 1, faults, seed=1)
    assert lost


async def a_full_disk_and_a_node_without_one(night):
    await night.begin(3, has_disks=True, is_by_hand=False)
    night.kill("n2")
    del night.options["n2"]["data_dir"]
    await night.start("n2")
    await night.fill_disk("n3")
    await night.write()
    await trio.sleep(BEHIND_S)


@pytest.mark.nightly
def test_a_node_is_given_the_disk_that_it_lacks():
    assert run_virtual(play, 1, a_full_disk_and_a_node_without_one, seed=1) == ([], [])


def test_a_missing_warning_is_found(monkeypatch):
    monkeypatch.setattr(advice, "keep_running", lambda _: "")
    monkeypatch.setattr(Operator, "_first_finding", AsyncMock(return_value=None))  # ask all nodes
    mistakes, _ = run_virtual(play, 1, a_cut_and_a_crash, seed=1)
    assert "['n1', 'n2']" in mistakes[0]


@virtual()
async def test_doctor_console_and_status_call_idle_nodes_wrong():
    async with empty_cluster() as cluster:
        night = BadNight(cluster, generator(1))
        await night.begin(3, has_disks=False, is_by_hand=True)
        headline = "Keys have only 1 replica of 3"
        advised = "run hypercache plan join n2 n3 --commit"
        doctor = await night.shell.run("doctor")
        assert doctor.code == 1
        assert doctor.out.decode().splitlines()[1].split("\t")[3:5] == [advised, headline]
        first = (await cluster.ask("n2", "overview"))["findings"][0]
        assert (first["word"], first["headline"]) == ("WRONG", headline)
        status = await night.shell.run("status")
        assert f"hypercache: WRONG: {headline}" in status.err
        assert status.err.endswith(f"{advised}\n")
        await Operator(night).obey_until_well()
        assert "WRONG" not in (await night.shell.run("status")).err


@virtual()
async def test_a_loss_is_acknowledged_at_a_node_that_only_others_reach():
    async with empty_cluster() as cluster:
        night = BadNight(cluster, generator(1))
        await night.begin(3, has_disks=False, is_by_hand=False)
        await trio.sleep(NOTICED_S)
        await night.hide("n3")
        ran = await night.shell.run("acknowledge-loss")
        assert (ran.code, ran.out.decode().splitlines()[-1]) == (0, "n3\treports no loss")


@virtual()
async def test_a_command_for_one_node_does_not_reach_another_at_its_address():
    async with empty_cluster() as cluster:
        night = BadNight(cluster, generator(1))
        await night.begin(3, has_disks=False, is_by_hand=False)
        await night.crash_under_another_name("n3")
        await trio.sleep(NOTICED_S)
        ran = await night.shell.run("drain", "n3", "--force")
        assert "leads to x3, not to n3" in ran.err
        assert night.running == ["n1", "n2", "n3"]


@virtual()
async def test_a_long_absence_makes_a_node_void(any_seed):
    async with empty_cluster(any_seed) as cluster:
        night = BadNight(cluster, generator(any_seed))
        await night.begin(3, has_disks=False, is_by_hand=False)
        await night.stay_away_for_long("n3")
        members = (await cluster.ask("n1", "ring"))["nodes"]
        assert [each["id"] for each in members if each.get("void")] == ["n3"]


@virtual()
async def test_doctor_does_not_advise_a_join_that_a_lone_founder_refuses():
    async with empty_cluster() as cluster:
        await cluster.start("n1", seeds=())
        await cluster.start("n2", seeds=("n1",))
        await cluster.serving()
        advice = (await BadNight(cluster, generator(1)).shell.run("doctor")).out.decode()
        assert "plan replace n1 --with n2 --commit" in advice
        assert "plan join" not in advice


@virtual()
async def test_a_cluster_is_not_taken_for_empty_because_its_only_owner_is_off():
    async with empty_cluster() as cluster:
        night = BadNight(cluster, generator(1))
        await night.begin(3, has_disks=True, is_by_hand=True)
        await night.write()
        await night.restart_as_a_new_cluster("n3")
        await night.write()
        await night.lose_power("n1")
        await trio.sleep(NOTICED_S)
        night.shell.ask = TargetsAsker(["n2:7946", "n3:7946"], environment=night.shell.environment)
        advice = (await night.shell.run("doctor")).out.decode()
        assert "abandon the cluster formed by n3" in advice
        assert "check on n1" in advice
