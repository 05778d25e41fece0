"""Stages incidents on real nodes, and compares the tools' answers with the truth.

    python -m tests.process.incidents show paused_node    # what doctor, story and traces print
    python -m tests.process.incidents table               # the verdicts on all incidents

Each incident keeps its traces, logs and answers in a folder below `--keep`. An incident that
already has its results there is only judged again.
"""

# ruff: noqa: T201 - a command

import argparse
import shutil
import tempfile
from functools import partial
from pathlib import Path

import trio

from tests.process.incidents.stage import Evidence
from tests.process.incidents.table import INCIDENTS
from tests.process.incidents.verdicts import TOOLS, UNKNOWN, Judge

LINES_MAX = 60
WRONG_MAX = 5


def print_answers(folder, truth):
    for path in sorted(folder.glob("*.txt")):
        lines = [each for each in path.read_text().splitlines() if not each.startswith("ok\t")]
        print(f"== {path}", *lines[:LINES_MAX], "", sep="\n")
    failed = sum(bool(each.error) for each in truth.calls)
    print(f"== at fault: {truth.culprits}; {failed} of {len(truth.calls)} calls failed")
    print(f"slowest: {max(truth.calls, key=lambda each: each.seconds)}\n")


def print_row(name, *cells):
    print(f"{name:<21}" + "".join(f"{each:<13}" for each in cells).rstrip(), flush=True)


def unknown_in(calls):
    return f"{sum(each.code == UNKNOWN for each in calls)} of {len(calls)}"


def print_verdicts(incident, evidence):
    judge = Judge(incident.cause, evidence)
    judgements = judge.judgements()
    verdicts = (each.verdict for each in judgements.values())
    print_row(
        incident.name,
        *verdicts,
        unknown_in(judge.slowest_calls()),
        unknown_in(judge.delayed_calls()),
    )
    for tool, judgement in judgements.items():
        for claim in judgement.wrong[:WRONG_MAX]:
            print(f"    {tool} says {claim.code!r} of {sorted(claim.places)}: {claim.text}")
    for call in judge.unlisted_failures()[:WRONG_MAX]:
        print(f"    --failed lacks {call}")
    for call in judge.shortened_calls()[:WRONG_MAX]:
        print(f"    --slow lacks or shortens {call}")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("view", choices=["show", "table"])
    parser.add_argument("names", nargs="*", help=f"default: all of {', '.join(INCIDENTS)}")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="default: a new temporary folder")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(INCIDENTS):
        parser.error(f"no incident {min(unknown)}; there are {', '.join(INCIDENTS)}")
    home = (arguments.keep or Path(tempfile.mkdtemp(prefix="incidents-"))).absolute()
    print(f"results are kept in {home}")
    for number, name in enumerate(arguments.names or INCIDENTS):
        folder = home / name
        if not (folder / "evidence.json").exists():
            if (folder / "traces").exists():  # an interrupted run
                shutil.rmtree(folder)
            trio.run(partial(INCIDENTS[name].play, folder, with_text=True))
        evidence = Evidence.load(folder)
        if arguments.view == "show":
            print_answers(folder, evidence.truth)
        if arguments.view == "show" or not number:
            print_row("incident", *TOOLS, "unknown", "if delayed")
        print_verdicts(INCIDENTS[name], evidence)


if __name__ == "__main__":
    main()
