"""Measures which branches of the deciding code a search takes.

    python -m tests.chaos.explore.branches [SCHEDULES]

A missed branch is shown as the lines that it leads from and to.
"""

import json
import sys
import tempfile
from pathlib import Path

import coverage

from chaos._selftest.explore.search import search
from tests.chaos.explore.mutation import say

GROUPS = {
    "the code that counts answers and decides": """
        core/replicator/replication/verdict core/replicator/replication/quorum
        core/replicator/replication/shares core/replicator/replication/write_back core/owners/tally
        core/owners/joint_quorum core/owners/recent_refusals core/storage/overwritten
        core/replicator/requests/undecided_guesses core/replicator/paxos/proposal""",
    "the code that carries decisions out, with its limits and checks of input": """
        core/replicator/replication/writes core/replicator/replication/reads
        core/replicator/replication/mixed_reads core/replicator/replication/rounds
        core/replicator/requests/coordinator core/replicator/requests/replica
        core/replicator/requests/expiries core/replicator/replication/stragglers
        core/owners/quickest core/replicator/upkeep/registers
        core/replicator/requests/direct core/owners/voting_replicas core/storage/promises
        core/replicator/paxos/acceptor core/replicator/paxos/ancestry core/replicator/paxos/rounds
        core/replicator/paxos/proposer core/replicator/paxos/intake core/replicator/paxos/key_queues
        core/replicator/paxos/seal_limit core/replicator/paxos/open_steps
        core/replicator/paxos/ballots core/replicator/paxos/outcomes client/machine/direct/path
        client/machine/direct/rounds client/machine/direct/choice client/machine/direct/owners
        client/machine/direct/unsent client/machine/direct/outcomes""",
}


def main(count=2500):
    groups = {title: [f"cluster/{e}.py" for e in names.split()] for title, names in GROUPS.items()}
    paths = [path for some in groups.values() for path in some]
    measured = coverage.Coverage(data_file=None, branch=True, include=paths)
    with measured.collect():
        for schedule, broken in search(0, count):
            if broken:
                say(f"FAILED {broken.rule}: {schedule}")
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder, "report.json")
        measured.json_report(outfile=str(report))
        files = json.loads(report.read_text())["files"]
    for title, some in groups.items():
        taken = sum(files[path]["summary"]["covered_branches"] for path in some)
        total = sum(files[path]["summary"]["num_branches"] for path in some)
        say(f"{taken / total:.1%}, {taken} of {total} branches of {title}; missed:")
        for path in some:
            say(f"  {path}: {' '.join(f'{a}>{b}' for a, b in files[path]['missing_branches'])}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
