"""Compares the cost of Django's deletes with that in an earlier commit, on three real nodes.

    python -m tests.measure.django_deletes COMMIT

Both backends use the same nodes, and take turns.
"""

import json
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

KEYS = 200
TURNS = 5


def time_calls(prefix, addresses):
    """Return the median seconds of each kind of call."""
    from cluster.client.django import Cache  # noqa: PLC0415 - of either commit

    cache = Cache(addresses, {"KEY_PREFIX": prefix, "OPTIONS": {"timeout": 30}})
    times = defaultdict(list)
    for number in range(KEYS):
        key, other = f"code{number}", f"other{number}"
        cache.set(other, "valid")
        for label, call, arguments in (
            ("`delete`, missing key", cache.delete, [f"missing{number}"]),
            ("`set`", cache.set, [key, "valid"]),
            ("`delete`, existing key", cache.delete, [key]),
            ("`set` after that", cache.set, [key, "valid"]),
            ("`delete_many`, one key", cache.delete_many, [[other]]),
        ):
            started = time.perf_counter()
            call(*arguments)
            times[label].append(time.perf_counter() - started)
    return {label: statistics.median(each) for label, each in times.items()}


def compare(commit):
    import trio  # noqa: PLC0415 - the earlier commit's process has no `tests`

    from cluster.launch import launch_cluster  # noqa: PLC0415
    from tests.measure.markdown import print_head, print_row  # noqa: PLC0415
    from tests.process.cluster.test_rolling_upgrade import (  # noqa: PLC0415
        ROOT,
        lay_out,
        python_with,
    )

    async def measure(sources):
        turns = [[], []]
        async with launch_cluster(3) as cluster:
            for turn in range(2 * TURNS):
                command = [
                    *python_with(sources[turn % 2]),
                    __file__,
                    f"p{turn}",
                    *cluster.addresses,
                ]
                done = await trio.run_process(command, capture_stdout=True)
                turns[turn % 2].append(json.loads(done.stdout))
        return turns

    with tempfile.TemporaryDirectory() as folder:
        lay_out(Path(folder), commit)
        turns = trio.run(measure, [Path(folder, "earlier"), ROOT])
    print_head("call", f"{commit}, ms", "checkout, ms", "ratio")
    for label in turns[0][0]:
        before, after = (statistics.median(each[label] for each in side) for side in turns)
        print_row(label, 1000 * before, 1000 * after, after / before)


if __name__ == "__main__":
    if len(sys.argv) == 2:
        compare(sys.argv[1])
    else:
        json.dump(time_calls(sys.argv[1], sys.argv[2:]), sys.stdout)
