"""Runs a script of BullMQ in the sandbox of the source that `PYTHONPATH` names, without a node.

    python script_runs.py FILE

For each line of input, it runs the script for so many seconds, and prints how often. The script
finds no job and ends after one command. So this is what any run costs, whatever its commands do.
"""

import sys
import time
from pathlib import Path

from cluster.redis.port.lua.runner import run_script

KEYS = [b"key:%d" % number for number in range(14)]
VALUE_MAX = 16 << 20
NO_SUCH_JOB = -1

if __name__ == "__main__":
    source = Path(sys.argv[1]).read_bytes()
    for line in sys.stdin:
        count, until_s = 0, time.perf_counter() + float(line)
        while time.perf_counter() < until_s:
            assert run_script(source, KEYS, [], lambda _: 0, VALUE_MAX) == NO_SUCH_JOB
            count += 1
        print(count, flush=True)  # noqa: T201 - its output
