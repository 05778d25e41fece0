"""The manual's recipe for a new actor works on a simulated cluster."""

import inspect
import re
from pathlib import Path

import pytest
import trio

from actors.testing import virtual
from cluster.assembly import node, repair_actors
from tests.cluster.kit.memory_cluster import memory_cluster

PAGE = Path(__file__).parents[2] / "docs/internals/architecture.md"


@pytest.fixture
def census(monkeypatch):
    """Apply the recipe. Return a function that reads the new actor's state on a node."""
    section = PAGE.read_text().partition("### Adding an actor")[2].partition("\n### ")[0]
    module, line = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
    line = line.replace("census", "recipe")  # a reader may have added the real one
    assembly = inspect.getsource(repair_actors.repair_spec)
    names = dict(vars(repair_actors))
    exec(module + assembly.replace("    return ", f"    {line}    return "), names)
    monkeypatch.setattr(node, "repair_spec", names["repair_spec"])

    def state(life):
        actor = life.node.system.cell("recipe").current._behaviour
        return actor.ring.header.epoch, sorted(actor.peers.up)

    return state


@pytest.mark.slow
@virtual()
async def test_a_new_actor_follows_the_ring_and_the_peers_across_crashes(census):
    async with memory_cluster(3) as cluster:
        n1 = cluster["n1"]
        assert census(n1) == (1, ["n2", "n3"])
        for crashed in ("recipe", "ring_keeper", "peers"):
            n1.node.system.crash(crashed)
            await trio.sleep(10)
            assert census(n1) == (1, ["n2", "n3"])
        cluster.kill("n3")
        await trio.sleep(10)
        assert census(n1) == (1, ["n2"])
