"""The program `cluster.node`, as a keeper runs it: it shuts down if the keeper dies."""

import os
import runpy
import signal
import threading


def _end_with_keeper() -> None:
    os.read(0, 1)  # the keeper has the other end of this pipe, and never writes
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    threading.Thread(target=_end_with_keeper, name="keeper", daemon=True).start()
    runpy.run_module("cluster.node", run_name="__main__")
