"""The program `cluster.node`, as a keeper runs it: it shuts down if the keeper dies."""

import os
import runpy
import signal
import threading
from contextlib import suppress
from importlib import import_module
from typing import Final

_LATE: Final = ("cluster.wire.formats.json_format", "cluster.wire.formats.rows", "lupa.lua51")
"""Nodes import these at their first use, when a deployment may have deleted them."""


def _end_with_keeper() -> None:
    os.read(0, 1)  # the keeper has the other end of this pipe, and never writes
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    threading.Thread(target=_end_with_keeper, name="keeper", daemon=True).start()
    for name in _LATE:
        with suppress(ModuleNotFoundError):  # an extra
            import_module(name)
    runpy.run_module("cluster.node", run_name="__main__")
