"""Lets a worker's threads call the world, as in `world.pause("n1")`."""

import inspect
from collections.abc import Callable
from contextvars import Context
from functools import partial
from typing import Any, Final

from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import current_worker_thread
from chaos.world import World
from chaos.world.faults import FaultHandle

IN_CALLING_THREAD: Final = {"at_worker_exit", "now_s"}


def serve_world_calls(patches: Patches, world: type[World]) -> None:
    """Run the world's synchronous methods in the event loop's thread, since they may use trio."""
    for name, method in inspect.getmembers(world, inspect.isfunction):
        is_public = not name.startswith("_") and name not in IN_CALLING_THREAD
        if is_public and not inspect.iscoroutinefunction(method):
            patches.redirect(world, name, _call)
    patches.redirect(FaultHandle, "stop", _call)


def _call(_: Process, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    thread, call = current_worker_thread(), partial(method, *args, **kwargs)
    # In an empty context, or the fault's tasks would belong to the worker.
    return call() if thread is None else thread.ask(partial(Context().run, call))
