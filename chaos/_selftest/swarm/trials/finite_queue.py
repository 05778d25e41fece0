"""The plans of `chaos._selftest.finite_queue`, which needs a cluster of its own."""

from typing import Final

from chaos._selftest.finite_queue.play import EPISODES, queue_scenario
from chaos._selftest.finite_queue.sizes import draw_sizes
from chaos._selftest.finite_queue.trial import QueueRole
from chaos._selftest.swarm.plan import Plan, PlanStep
from chaos.runner.scenario import Scenario
from cluster.environment import random_stream

FINITE_QUEUE: Final = "finite_queue"
EPISODES_PER_PLAN: Final = 2


def draw_queue_plan(seed: int, nodes: int = 0) -> Plan:
    """Return a plan whose steps are episodes. A new episode changes only the plans that draw it."""
    sizes = draw_sizes(seed, nodes)
    short = [each for each in EPISODES.values() if not each.is_long]
    names = [each.name for each in short if sizes.nodes > 1 or not each.needs_peers]
    rngs = {name: random_stream(seed, f"queue/{name}") for name in names}
    names.sort(key=lambda name: rngs[name].random())
    steps = tuple(
        PlanStep(number=number, method=name, subjects=(rngs[name].choice(list(QueueRole)),))
        for number, name in enumerate(names[:EPISODES_PER_PLAN], 1)
    )
    return Plan(
        seed=seed,
        nodes=sizes.nodes,
        options=sizes.options,
        kinds=(FINITE_QUEUE,),
        loads=(),
        steps=steps,
        sites=(),
        outcast=None,
    )


def queue_scenario_of(plan: Plan) -> Scenario:
    """Return the scenario of such a plan."""
    steps = [(step.method, QueueRole(str(step.subjects[0]))) for step in plan.steps]
    return queue_scenario("swarm", draw_sizes(plan.seed, plan.nodes), steps)
