"""Every kind of fault reaches the report. `tests/pages` checks that every event is drawn."""

import inspect

import pytest

from chaos.report.data import page_data
from chaos.world.faults import Faults
from cluster.net.simulation.network_faults import NetworkFaults
from tests.chaos.kit.playing import play

pytestmark = pytest.mark.nightly

ARGUMENTS = {
    **dict.fromkeys(("node", "nodes", "sources", "one"), "n1"),
    **dict.fromkeys(("targets", "other", "left"), "n2"),
    **dict.fromkeys(("ms", "low_ms", "high_ms", "window_ms"), 5),
    "right": "n3",
    "path": "hint_queue",
    "rate": 0.5,
    "share": 0.5,
    "bytes_per_second": 10_000,
    "size_bytes": 1 << 30,
}
ENDINGS = {"heal", "resume"}
FAULTS = [
    *(
        name
        for kind in (NetworkFaults, Faults)
        for name, member in vars(kind).items()
        if inspect.isfunction(member) and not name.startswith("_")
    ),
    *("crash", "stop_node", "power_cut", "outage", "replace_disk", "restore_disk", "limit_disk"),
]
"""A new method of these classes is tested without being listed."""


@pytest.mark.parametrize("name", sorted({*FAULTS} - ENDINGS))
def test_a_fault_has_an_event_on_the_timeline(name):
    injected = []

    async def scenario(world):
        if name in ("replace_disk", "restore_disk", "boot_with_wrong_clock"):
            await world.crash("n1")
        method, before = getattr(world, name), len(world.events)
        parameters = inspect.signature(method).parameters.values()
        needed = [x for x in parameters if x.default is x.empty and x.kind is not x.VAR_POSITIONAL]
        result = method(*(ARGUMENTS[each.name] for each in needed))
        if inspect.isawaitable(result):
            await result
        await world.sleep(0.01)
        injected.extend(each.text for each in world.events[before:])

    events = page_data(play(scenario, options={"data_dir": "disk"}))["events"]
    assert injected
    assert {*injected} <= {x["text"] for x in events if x["kind"] not in ("phase", "ring")}
