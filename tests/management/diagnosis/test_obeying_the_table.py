"""For each row of the table of illnesses, the doctor names the sick node, and obeying cures it.

The load of the table runs meanwhile, with its queue in an ordered database. In the end all keys
have to be readable at `ALL`, and the checkers of the run judge all that clients have seen.
"""

import attrs
import pytest

from chaos._selftest.failure_matrix.cells import cell_of
from chaos._selftest.failure_matrix.failures import ILLNESSES
from chaos._selftest.failure_matrix.load import running_load
from chaos._selftest.failure_matrix.play import PRESSED_S, WHOLE_S, run_cell
from chaos.history.result import Verdict
from cluster.assembly.wiring import Wiring
from cluster.management.diagnosis import situation
from cluster.management.diagnosis.late_probes import LatePlace
from tests.management.diagnosis.kit.ward import Ward

SHORT_S = 15
HARMLESS = ("slow",)
"""A tenth of a core is enough for the load of the table, so the doctor has to find nothing."""


@pytest.fixture(autouse=True)
def _with_samples(monkeypatch):
    """Let simulated nodes keep the samples of their last minutes, as real ones do."""
    absent = Wiring.absent.fget
    monkeypatch.setattr(Wiring, "absent", property(lambda it: absent(it) - {"history"}))


def mistakes_in(cell, ill_s, *, is_lost_for_good=False):
    """Play an illness for this long, and then obey. Returns the mistakes of the doctor."""
    mistakes = []

    async def play(case):
        world, ward = case.world, Ward(case, is_lost_for_good=is_lost_for_good)
        try:
            async with running_load(case) as load:
                await case.fall_ill()
                if is_lost_for_good:
                    await world.add_node()
                await world.sleep(ill_s)
                if case.illness.name in HARMLESS:
                    assert await ward.findings() == []
                    await case.cure()
                else:
                    await ward.obey_until_well()
                if not ward.mistakes:
                    assert await load.why_unreadable("ALL", within_s=WHOLE_S) == ""
            mistakes.extend(ward.mistakes)
            if not mistakes:
                await world.settle(idle_s=0.0)
        finally:
            print("\n".join(ward.diary))  # noqa: T201 - pytest shows it if the test fails

    run = run_cell(cell, play)
    assert mistakes or run.verdict is Verdict.HELD, run.error or run.violations
    return mistakes


def of_three(illness):
    return attrs.evolve(cell_of(illness, "none", 1), nodes=3)


@pytest.mark.nightly
@pytest.mark.parametrize("illness", ILLNESSES)
def test_obeying_cures_a_long_illness(illness, any_seed):
    assert mistakes_in(cell_of(illness, "none", any_seed), PRESSED_S) == []


@pytest.mark.nightly
@pytest.mark.parametrize("illness", ["dead", "dead_without_disk"])
def test_a_node_that_is_lost_for_long_is_replaced(illness, any_seed):
    cell = cell_of(illness, "none", any_seed)
    assert mistakes_in(cell, PRESSED_S, is_lost_for_good=True) == []


@pytest.mark.swarm
def test_obeying_corrects_a_secret():
    assert mistakes_in(of_three("secret_changed"), SHORT_S) == []


@pytest.mark.swarm
def test_obeying_replaces_a_lost_node():
    assert mistakes_in(of_three("dead"), SHORT_S, is_lost_for_good=True) == []


@pytest.mark.nightly
def test_a_doctor_that_believes_the_accusations_of_the_sick_node_is_found(monkeypatch):
    def as_accused(late, **_):
        return [LatePlace((node,), count) for (_, node), count in late.items() if count > 15]

    monkeypatch.setattr(situation, "late_places", as_accused)
    assert any("restart is not needed" in each for each in mistakes_in(of_three("loss_10"), 250))
