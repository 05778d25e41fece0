"""Runs a node whose logs fail an assertion at the next entry, once a file with its name exists."""

import runpy
import sys
from pathlib import Path

from cluster.core.log.replica import LogReplica

if __name__ == "__main__":
    switches, accept = Path(sys.argv.pop(1)), LogReplica.accept

    def accept_unless_switched(replica, entry):
        assert not (switches / replica._host.node).exists(), "planted"
        accept(replica, entry)

    LogReplica.accept = accept_unless_switched
    runpy.run_module("cluster.node", run_name="__main__", alter_sys=True)
