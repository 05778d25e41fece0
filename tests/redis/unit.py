"""Runs Redis' own unit tests against a cluster of three node processes.

    git clone --depth 1 --branch 7.4.11 https://github.com/redis/redis
    python tests/redis/unit.py redis [--ordered | --ordered-port]

They need `tclsh`. After the directory you can name files, such as `type/hash`; otherwise all of
`FILES` are run. Release 8.8 has more tests in `type/hash` and `type/hash-field-expire`.
`unit.tcl` says which tests are skipped.
"""

import argparse
import sys
from collections import Counter
from pathlib import Path

import trio

from cluster.launch import launch_cluster

DRIVER = Path(__file__).with_name("unit.tcl")
FILES = (
    *("type/string", "type/incr", "type/hash", "type/set", "type/zset", "type/list"),
    *("expire", "scan", "multi", "keyspace", "hyperloglog", "bitops", "bitfield", "pubsubshard"),
)
ONLY_ORDERED = ("scripting", "type/stream", "type/stream-cgroups", "type/hash-field-expire")
OPTIONS = (
    *("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0", "--value-max", "8MiB"),
    *("--request-timeout", "60s", "--probe-interval", "5s", "--probe-timeout", "5s"),
)


async def main(source, files, place):
    """Run the tests of these files; return how many have failed."""
    counts = Counter()
    async with launch_cluster(3, options=OPTIONS) as cluster:
        node = cluster.nodes[0]
        address = node.resp_ordered if place == "ordered-port" else node.resp
        port = address.rpartition(":")[2]
        for file in files:
            command = ["tclsh", DRIVER, port, place, file]
            done = await trio.run_process(command, cwd=source, capture_stdout=True, check=False)
            for line in done.stdout.decode(errors="replace").splitlines():
                status = line.partition(" ")[0]
                counts[status] += 1
                if status == "err":
                    sys.stdout.write(f"{line}\n")
            sys.stdout.write(f"{file} {dict(counts)}\n")
            sys.stdout.flush()
    return counts["err"]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("source", help="the directory of Redis")
    parser.add_argument("files", nargs="*")
    for place, text in ("ordered", "in database 16"), ("ordered-port", "at --resp-ordered"):
        parser.add_argument(
            f"--{place}",
            dest="place",
            action="store_const",
            const=place,
            help=f"run more files, {text}",
        )
    given = parser.parse_intermixed_args()
    files = given.files or (FILES + ONLY_ORDERED if given.place else FILES)
    sys.exit(trio.run(main, given.source, files, given.place or "ordinary") > 0)
