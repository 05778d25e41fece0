"""Scripts: short histories that show a planted bug to the checkers with every seed.

A script names each call, its node, and the messages that are lost or late. The seed only decides
small latencies and the order of tasks. Try a new script with `pytest --seeds 20`.
"""

from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress

import pytest
import trio

from chaos.history.violation import NO_CRASH
from cluster.environment import BuggifySites
from cluster.errors import ClusterError
from tests.chaos.kit.playing import play

NO_REPAIR = {"no_hints": True, "no_anti_entropy": True}
REDIS = {"resp": "0.0.0.0:6379"}


def shows(violated, *, nodes=3, sites=(), **options):
    """Make a test of a script, with one case for each bug and one in which all has to hold.

    Args:
        violated: for each planted bug, a property that the checkers have to report.
        nodes: how many found the cluster.
        sites: the buggify sites that are on.
        options: of the nodes.
    """
    names = ["holds", *(bug.__name__ for bug in violated)]

    def decorate(script):
        @pytest.mark.parametrize("bug", [nullcontext, *violated], ids=names)
        def test(bug, any_seed):
            with bug():
                run = play(
                    script,
                    seed=any_seed,
                    nodes=nodes,
                    options=options,
                    flows=False,
                    buggify_sites=BuggifySites(any_seed, sites),
                )
            print(*run.history.operations, *run.transactions, sep="\n")  # noqa: T201 - if it fails
            found = {each.property: each.text for each in run.violations}
            assert NO_CRASH not in found, found[NO_CRASH]
            assert violated[bug] in found if bug in violated else not found, found

        return test

    return decorate


def client_at(world, node, **options):
    """Connect a client that reaches only this node, until the network is healed."""
    name = world.new_client()
    world.partition(name, [each for each in world.nodes if each != node])
    return world.client(name=name, direct=False, **options)


def lose(world, message, sources="n*", targets="n*"):
    return world.drop(sources, targets, 1.0, message=message)


@contextmanager
def during(*faults):
    yield
    for fault in faults:
        fault.stop()


async def attempt(call, *arguments):
    """Make a call that may fail. Its outcome is in the history, where the checkers judge it."""
    with suppress(ClusterError):
        await call(*arguments)


@asynccontextmanager
async def under_way(call, *arguments, for_s):
    """Attempt a call, run the block when it has been under way so long, and wait for both."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(attempt, call, *arguments)
        await trio.sleep(for_s)
        yield
