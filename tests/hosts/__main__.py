"""Run real nodes and clients on separate hosts (network namespaces), under the history checkers."""

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

from chaos.runner.scenario import load
from tests.hosts.cases import CASES
from tests.hosts.network import UNSHARE, why_unavailable
from tests.hosts.rolling_restart import restart_across_regions
from tests.hosts.world import run_on_hosts

EXIT_SKIPPED = 77
ROLLING_RESTART = "rolling_restart"
NAMES = (*CASES, ROLLING_RESTART)


def main():
    parser = argparse.ArgumentParser("python -m tests.hosts", description=__doc__)
    parser.add_argument("cases", nargs="*", help=f"chaos scenarios, or: {', '.join(NAMES)}")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--commit", help="run the nodes of this commit")
    parser.add_argument("--only", action="append", metavar="NODE", help="only it runs the commit")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside:
        return run_case(options)
    if reason := why_unavailable():
        print(f"skipped: {reason}")
        return EXIT_SKIPPED
    failures = 0
    for case in options.cases or NAMES:
        command = [*UNSHARE, sys.executable, "-m", "tests.hosts", *sys.argv[1:], "--inside", case]
        has_failed = subprocess.run(command, check=False).returncode != 0
        print(f"{case}: {'FAILED' if has_failed else 'ok'}", flush=True)
        failures += has_failed
    return 1 if failures else 0


def run_case(options):
    settings = {"seed": options.seed, "commit": options.commit, "earlier": options.only}
    with tempfile.TemporaryDirectory(prefix="hypercache-hosts-") as name:
        folder = Path(name)
        try:
            if options.inside == ROLLING_RESTART:
                restart_across_regions(folder, **settings)
            else:
                scenario = CASES.get(options.inside) or load(options.inside)
                violations = run_on_hosts(scenario, folder, **settings)
                assert not violations, [each.text for each in violations]
        except Exception:
            for log in sorted(folder.glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-15:], sep="\n  ")
            raise
    return 0


if __name__ == "__main__":
    sys.exit(main())
