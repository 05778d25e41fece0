"""Runs asyncio in workers.

The standard event loop runs in a thread of the worker, with a selector that waits in virtual time.
When the loop is idle, the thread blocks like any other, so its tasks are paused and killed with the
process. Simulated connections are served by trio tasks, which `loop_bridge` starts.
"""

import asyncio
import sys
from collections.abc import Callable, Iterable
from importlib import import_module
from typing import Any, Final

from chaos.simulated.workers.asyncio_client import simulate_asyncio_client
from chaos.simulated.workers.asyncio_locks import separate_anyio_locks, separate_asyncio_locks
from chaos.simulated.workers.loop import Future, Loop, OrderedWeakSet
from chaos.simulated.workers.loop_bridge import NEEDS_ASYNCIO_RUN, refuse_on_trio
from chaos.simulated.workers.origins import called_from_here
from chaos.simulated.workers.patches import Patches, is_application
from chaos.simulated.workers.private_names import expects
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import current_worker_thread

_FOREIGN_LOOP: Final = (
    "run a custom event loop such as uvloop.Loop, or a loop that it has not created: call "
    "asyncio.run or asyncio.new_event_loop in the worker"
)


def simulate_asyncio(patches: Patches) -> None:
    """Give workers simulated event loops, and refuse all others."""
    patches.reuse(_redirect_asyncio)
    simulate_asyncio_client(patches)


def _redirect_asyncio(patches: Patches) -> None:
    events = asyncio.events
    for module in (asyncio, events):
        patches.redirect(module, "new_event_loop", _new_loop)
    patches.redirect(asyncio.SelectorEventLoop, "__init__", _init_loop)
    patches.redirect(asyncio.BaseEventLoop, "_check_running", _run_loop)  # before it changes
    patches.redirect_builtin(events, "_set_running_loop", _run_loop)
    for name in ("get_running_loop", "get_event_loop"):
        patches.redirect(events, name, _find_loop)
    patches.redirect(asyncio, "get_running_loop", _find_loop)
    patches.redirect(asyncio.mixins._LoopBoundMixin, "_get_loop", _bind)  # noqa: SLF001 - of all locks
    for module in (asyncio, asyncio.tasks):
        patches.redirect(module, "all_tasks", _all_tasks)
        patches.redirect(module, "as_completed", _as_completed)
    patches.redirect(vars(asyncio.tasks)["_GatheringFuture"], "__init__", _gather)
    patches.redirect(asyncio.futures, "_chain_future", _chain)
    if uvloop := sys.modules.get("uvloop"):
        patches.redirect(uvloop, "new_event_loop", _new_loop)
        patches.redirect(uvloop, "run", _run_uvloop)
        patches.redirect(uvloop.Loop, "run_forever", _run_loop)  # before it opens its signal socket
    separate_asyncio_locks(patches)


def _new_loop(process: Process, original: Callable[[], Any]) -> Any:
    """Create a simulated loop, even if the application has chosen uvloop."""
    __tracebackhide__ = True
    if current_worker_thread() is not None:
        _init_loop(process, original, loop := object.__new__(asyncio.SelectorEventLoop))
        return loop
    refuse_on_trio(process)
    return original()


def _init_loop(process: Process, original: Any, loop: Any, *args: Any, **kwargs: Any) -> None:
    """Turn a standard loop into a simulated one, since servers create it by its class."""
    is_standard = bool(type(loop) is asyncio.SelectorEventLoop)
    if is_standard and current_worker_thread() is not None:
        loop.__class__ = Loop
        Loop.__init__(loop, process)
        process.simulation.after_run.callback(loop.discard)
    else:
        original(loop, *args, **kwargs)


def _run_loop(process: Process, run: Callable[[Any], None], loop: Any) -> None:
    __tracebackhide__ = True
    if loop is not None and is_application() and getattr(loop, "process", None) is not process:
        refuse_on_trio(process)
        raise process.cannot(_FOREIGN_LOOP)
    run(loop)


def _run_uvloop(_: Process, run: Callable[..., Any], main: Any, **options: Any) -> Any:
    __tracebackhide__ = True
    if is_application():
        return asyncio.run(main, debug=options.get("debug"))
    return run(main, **options)


def _find_loop(process: Process, find: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Refuse asyncio's functions in a trio worker. Libraries may still ask whether a loop runs."""
    __tracebackhide__ = True
    caller = sys._getframe(2)  # noqa: SLF001 - documented
    if caller.f_globals.get("__package__") == "asyncio" and caller.f_code.co_name != "current_task":
        refuse_on_trio(process)
    try:
        return find(*args, **kwargs)
    except RuntimeError as error:
        if current_worker_thread() is None and is_application():
            error.add_note(NEEDS_ASYNCIO_RUN)
        raise


def _bind(process: Process, get_loop: Callable[[object], object], primitive: object) -> object:
    __tracebackhide__ = True
    refuse_on_trio(process)
    return get_loop(primitive)


def _all_tasks(_: Process, original: Callable[..., Any], loop: Any = None) -> set[Any]:
    """Return the tasks in an order that those of other loops have not influenced."""
    return set(sorted(original(loop), key=hash))  # noqa: C414 - insertion order decides collisions


def _as_completed(_: Process, original: Callable[..., Any], fs: Any, **options: Any) -> Any:
    """Start the coroutines in the given order, not in that of their addresses."""
    if isinstance(fs, Iterable) and not asyncio.isfuture(fs) and current_worker_thread():
        fs = [asyncio.ensure_future(each) for each in dict.fromkeys(fs)]
    return original(fs, **options)


def _gather(_: Process, create: Callable[..., None], future: Any, *args: Any, loop: Any) -> None:
    create(future, *args, loop=loop)
    if isinstance(loop, Loop):
        loop.work[future] = None


def _chain(process: Process, chain: Callable[..., None], source: Any, target: Any) -> None:
    """Follow a result between a thread and a loop, since only its target can be retrieved."""
    chain(source, target)
    if isinstance(target, Future):  # `run_in_executor` or `wrap_future`
        loop: Any = target.get_loop()
        target.is_work, loop.work[target] = True, None
    elif process.environment is not None and not asyncio.isfuture(target):
        process.simulation.unread[target] = process, "a coroutine"  # `run_coroutine_threadsafe`


def simulate_anyio(patches: Patches) -> None:
    """Make anyio's locks, cancellation and threads follow the simulation."""
    separate_anyio_locks(patches)
    backend = import_module("anyio._backends._asyncio")
    if expects("anyio._backends._asyncio:CancelScope", "_child_scopes"):
        patches.redirect(backend.CancelScope, "__init__", _scope)
    patches.redirect(import_module("anyio.to_thread"), "run_sync", _to_thread)
    if expects("anyio._backends._asyncio", "WorkerThreadPool"):  # or each loop has its own threads
        patches.redirect(backend.WorkerThreadPool, "submit", _submit_to_own_pool)


def _scope(_: Process, create: Callable[..., None], scope: Any, *args: Any, **kwargs: Any) -> None:
    """Make anyio cancel nested scopes in the order of their creation."""
    create(scope, *args, **kwargs)
    scope._child_scopes = OrderedWeakSet()  # noqa: SLF001 - no public way


def _to_thread(_: Process, run_sync: Any, func: Any, *args: Any, **kwargs: Any) -> Any:
    return run_sync(called_from_here(func), *args, **kwargs)


def _submit_to_own_pool(process: Process, submit: Any, pool: Any, *args: Any, **kwargs: Any) -> Any:
    """Give each worker a new pool in place of anyio's global one, which keeps only real threads."""
    __tracebackhide__ = True
    if process.environment is not None:
        pool = process.local(pool, type(pool))
    return submit(pool, *args, **kwargs)
