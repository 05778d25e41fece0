"""Reports gevent and eventlet, whose own event loops wait in real time."""

import sys
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from chaos.errors import NotPossible
from chaos.simulated.workers.boundary import record
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import WorkerThread

NO_MONKEY_PATCHES: Final = "workers cannot run with the monkey patches of gevent or eventlet"
_GREEN: Final = "use of {}", "Use threads or asyncio in the test"


def detect_green_threads(patches: Patches) -> None:
    """Refuse monkey patches, and warn of a worker that starts an event loop of either package."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if (gevent and gevent.is_module_patched("threading")) or (
        eventlet and eventlet.is_monkey_patched("thread")
    ):
        raise NotPossible(NO_MONKEY_PATCHES)
    for module, name in ((gevent, "patch_all"), (sys.modules.get("eventlet"), "monkey_patch")):
        if module is not None:
            patches.redirect(module, name, _refuse)
    for package, path, name in (("gevent", "hub", "Hub"), ("eventlet", "hubs.hub", "BaseHub")):
        if (module := sys.modules.get(f"{package}.{path}")) is not None:
            patches.redirect(getattr(module, name), "__init__", partial(_create_hub, package))
    patches.redirect(WorkerThread, "run", _run)


def _refuse(process: Process, *_: object, **__: object) -> None:
    raise process.simulation.refuse(NotPossible(NO_MONKEY_PATCHES))


def _create_hub(package: str, process: Process, create: Any, *args: Any, **kwargs: Any) -> None:
    record(process, _GREEN, package)
    create(*args, **kwargs)


def _run(process: Process, run: Callable[..., None], thread: WorkerThread) -> None:
    """Catch a package that the worker itself has imported, although without the line."""
    run(thread)
    if (hubs := sys.modules.get("gevent._hub_local")) and hubs.get_hub_if_exists() is not None:
        record(process, _GREEN, "gevent")
    if (hubs := sys.modules.get("eventlet.hubs")) and hasattr(vars(hubs)["_threadlocal"], "hub"):
        record(process, _GREEN, "eventlet")
