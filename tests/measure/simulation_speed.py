"""Measures the speed of a simulated cluster under load: simulated seconds per second of CPU time.

    python tests/measure/simulation_speed.py [--nodes 5] [--rate 100] [--seconds 30] [--runs 5]

The nodes have all their parts and default intervals (a probe each second); the rate is that of all
clients together. Start and end of the cluster are excluded.
"""

import argparse
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

from loguru import logger

from chaos.runner.scenario import Scenario, run_simulated

BOUND = 8.0
CLIENTS = 5


def speed(nodes: int, rate: float, seconds: float, seed: int) -> float:
    """Return how many simulated seconds a run plays per second of CPU time."""
    took_s = 0.0

    async def scenario(world):
        nonlocal took_s
        async with world.workload(clients=CLIENTS, rate=rate):
            began_s = time.process_time()
            await world.sleep(seconds)
            took_s = time.process_time() - began_s

    run = run_simulated(Scenario("speed", scenario), seed=seed, nodes=nodes)
    assert not run.error, run.error
    return seconds / took_s


def main() -> int:
    """Print the speed of each run and their median."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--rate", type=float, default=100.0, help="operations a second")
    parser.add_argument("--seconds", type=float, default=30.0, help="of simulated time")
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    logger.remove()
    speeds = []
    for seed in range(options.runs):
        speeds.append(speed(options.nodes, options.rate, options.seconds, seed))
        sys.stdout.write(f"seed {seed}: {speeds[-1]:.1f} simulated seconds per second\n")
    median = statistics.median(speeds)
    sys.stdout.write(f"median {median:.1f}, wanted at least {BOUND:g}\n")
    return 0 if median >= BOUND else 1


if __name__ == "__main__":
    sys.exit(main())
