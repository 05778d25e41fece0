"""Every runbook in every ordinary condition, while an application writes.

A cell passes if the data is right afterwards and no write has failed. The cells in `REFUSALS` must
first refuse with that reason and lose nothing. They must then succeed once the named cause is
removed, which shows that the reason was true.
"""

import json
from itertools import product

import pytest

from actors.testing import virtual
from tests.runbooks.conditions import CONDITIONS
from tests.runbooks.deployment import new_deployment
from tests.runbooks.runbooks import RUNBOOKS, Refusal

REFUSALS = {
    ("void_member", "drain"): "n3 is void",
    ("void_member", "join"): "n3 is void",
    ("void_member", "leave"): "n3 is void",
    ("full_cache", "leave"): "--memory-max",
    ("default_timeout", "leave"): "--timeout",
    ("default_timeout", "doctor"): "--timeout",
}
IN_CI = {("one_distant_node", "backup"), ("one_address", "drain"), ("default_timeout", "leave")}
CELLS = [
    pytest.param(*cell, marks=[] if cell in IN_CI else [pytest.mark.nightly])
    for cell in product(CONDITIONS, RUNBOOKS)
]


@pytest.mark.swarm
@pytest.mark.parametrize(("condition", "runbook"), CELLS)
@virtual()
async def test_runbook(condition, runbook, tmp_path, any_seed):
    async with new_deployment(tmp_path / "old", CONDITIONS[condition](), any_seed) as deployment:
        await deployment.load_data()
        await deployment.condition.develop(deployment)
        values_before = dict(deployment.values)
        async with deployment.application():
            if reason := REFUSALS.get((condition, runbook)):
                with pytest.raises(Refusal, match=reason):
                    await RUNBOOKS[runbook](deployment)
                await deployment.check_data(values_before)
                await deployment.condition.remove_cause(deployment)
            load_command = await RUNBOOKS[runbook](deployment)
        await deployment.check_data(deployment.values)
        assert not deployment.failed_calls
    if load_command:
        async with new_deployment(tmp_path / "new", CONDITIONS[condition](), any_seed) as target:
            has_keys = condition == "busy_nodes"  # those of its load
            ran = await target.run(*load_command, "--json", *["--skip-existing"] * has_keys)
            # Loaded keys have no record of reads, so a full cache may evict any of them.
            evicted = json.loads(ran.out)["evicted"] if condition == "full_cache" else 0
            assert ran.code == bool(evicted), ran.err
            await target.check_data(values_before, evicted)
