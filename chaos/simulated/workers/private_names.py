"""The private names of other projects on which the simulator relies.

A patch of a name that has changed would do nothing, and tests would pass without being simulated.
So `check_support` fails by name first. Code never asks whether such a name exists: where versions
differ, it asks `expects`, which consults the installed version.
"""

import re
import sys
import sysconfig
from functools import cache, lru_cache
from importlib import import_module, metadata
from types import FunctionType
from typing import Final, NamedTuple

from chaos.errors import NotPossible

FREE_THREADED: Final = (
    "simulated tests do not support free-threaded Python: run them on a standard build"
)


class Names(NamedTuple):
    """A row of the table.

    Attributes:
        owner: `module` or `module:Class`. The names of a class include those of its instances.
        names: separated by spaces.
        since: the first version of the package, or of Python, that has them.
        before: the first version that no longer has them.
    """

    owner: str
    names: str
    since: tuple[int, ...] = ()
    before: tuple[int, ...] = (sys.maxsize,)


PRIVATE_NAMES: Final = (
    Names("_signal", "signal getsignal"),
    Names("_thread:LockType", "acquire_lock release_lock locked_lock"),
    Names("_thread:RLock", "_is_owned _release_save _acquire_restore"),
    Names("asyncio:BaseEventLoop", "_check_running _asyncgens"),
    Names("asyncio:SelectorEventLoop", "_make_self_pipe _close_self_pipe _write_to_self"),
    Names("asyncio:SelectorEventLoop", "_transports"),
    Names("asyncio:Handle", "_run"),
    Names("asyncio:Task", "_log_traceback _log_destroy_pending"),
    Names("asyncio:Lock", "_loop _waiters _locked"),
    Names("asyncio:Semaphore", "_waiters _value"),
    Names("asyncio:Event", "_waiters _value"),
    Names("asyncio:Barrier", "_state _count"),
    Names("asyncio:Queue", "_queue _getters _putters _unfinished_tasks _is_shutdown"),
    Names("asyncio.events", "_get_running_loop _set_running_loop"),
    Names("asyncio.futures", "_chain_future"),
    Names("asyncio.mixins:_LoopBoundMixin", "_get_loop"),
    Names("asyncio.selector_events:_SelectorTransport", "_call_connection_lost"),
    Names("asyncio.tasks", "_GatheringFuture"),
    Names("concurrent.futures:Future", "_get_snapshot"),
    Names("concurrent.futures:ProcessPoolExecutor", "_processes"),
    Names("concurrent.futures:ThreadPoolExecutor", "_counter _work_queue _threads _shutdown"),
    Names("concurrent.futures:ThreadPoolExecutor", "_idle_semaphore"),
    Names("concurrent.futures.thread", "_threads_queues _WorkItem"),
    Names("importlib._bootstrap", "_load_unlocked _find_and_load _module_locks"),
    Names("multiprocessing.util:Finalize", "_key"),
    Names("multiprocessing.util", "_exit_function"),
    Names("threading", "_counter"),
    Names("threading:Condition", "_waiters _release_save _acquire_restore"),
    Names("threading:Semaphore", "_value"),
    Names("threading:Thread", "_daemonic _target"),
    Names("uuid", "_last_timestamp _last_timestamp_v6 _last_timestamp_v7"),
    Names("uuid", "_generate_time_safe _node"),
    Names("warnings", "_warn_unawaited_coroutine"),
    Names("trio.lowlevel:Task", "_cancel_status"),
    Names("trio._core._run", "unrolled_run"),
    Names("trio._core._run:CancelStatus", "effective_deadline"),
    Names("trio:Lock", "_lot _owner"),
    Names("trio:StrictFIFOLock", "_lot _owner"),
    Names("trio:Semaphore", "_lot _value"),
    Names("trio:CapacityLimiter", "_lot _borrowers _pending_borrowers _total_tokens"),
    Names("trio:Condition", "_lot"),
    Names("anyio:Lock", "_owner_task _waiters", before=(4, 5)),
    Names("anyio:Semaphore", "_value _waiters", before=(4, 5)),
    Names("anyio:Condition", "_waiters"),
    Names("anyio._core._synchronization:LockAdapter", "_internal_lock", since=(4, 5)),
    Names("anyio._core._synchronization:SemaphoreAdapter", "_internal_semaphore", since=(4, 5)),
    Names("anyio._core._synchronization:CapacityLimiterAdapter", "_internal_limiter", since=(4, 2)),
    Names("anyio._backends._asyncio:Lock", "_owner_task _waiters", since=(4, 5)),
    Names("anyio._backends._asyncio:Semaphore", "_value _waiters", since=(4, 5)),
    Names("anyio._backends._asyncio:CapacityLimiter", "_borrowers _wait_queue _total_tokens"),
    Names("anyio._backends._asyncio:CancelScope", "_child_scopes", since=(4, 2)),
    Names("anyio._backends._asyncio", "WorkerThreadPool", since=(4, 17)),
    Names("django.db.backends.base.base:BaseDatabaseWrapper", "_commit"),
    Names("trio._socket:_SocketType", "send"),
    Names("psycopg:Connection", "_get_connection_params"),
    Names("psycopg:AsyncConnection", "_get_connection_params"),
    Names("psycopg2", "_connect"),
    Names("gevent._hub_local", "get_hub_if_exists"),
    Names("eventlet.hubs", "_threadlocal"),
    Names("redis:Connection", "_sock _parser"),
    Names("redis:ConnectionPool", "_available_connections _in_use_connections"),
    Names("redis:ConnectionPool", "_created_connections"),
    Names("redis:ConnectionPool", "_connection_kwargs", since=(7,)),
    Names("redis:BlockingConnectionPool", "_connections pool"),
    Names("redis.asyncio:Connection", "_reader _writer _parser", since=(4, 2)),
    Names("redis.asyncio:ConnectionPool", "_available_connections", since=(4, 2)),
    Names("redis.asyncio:ConnectionPool", "_in_use_connections", since=(4, 2)),
    Names("redis.asyncio:ConnectionPool", "_created_connections", since=(4, 2), before=(5, 0, 1)),
    Names("redis.asyncio:BlockingConnectionPool", "_connections pool", (4, 2), before=(5, 0, 1)),
    Names("valkey:Connection", "_sock _parser"),
    Names("valkey:ConnectionPool", "_available_connections _in_use_connections"),
    Names("valkey:ConnectionPool", "_created_connections"),
    Names("valkey:BlockingConnectionPool", "_connections pool"),
    Names("valkey.asyncio:Connection", "_reader _writer _parser"),
    Names("valkey.asyncio:ConnectionPool", "_available_connections _in_use_connections"),
    Names("valkey.asyncio:BlockingConnectionPool", "_available_connections"),
    Names("celery:Celery", "_pool _backend_cache"),
    Names("celery:Task", "__trace__"),
    Names("celery._state", "_task_join_will_block default_app _get_active_apps"),
    Names("celery._state:_TLS", "current_app"),
    Names("celery.app.amqp:AMQP", "_producer_pool _event_dispatcher"),
    Names("celery.app.log:Logging", "_setup"),
    Names("celery.app.trace", "_localized"),
    Names("kombu.asynchronous.hub", "_current_loop"),
    Names("aiosqlite:Connection", "_connection"),
    Names("asyncpg:Connection", "_transport _aborted"),
    Names("_time_machine", "patch_if_needed", before=(2, 18)),
    Names("_time_machine", "patch unpatch", since=(2, 18)),
)


def check_support() -> None:
    """Check the interpreter, and the names of the standard library and of imported packages.

    Raises:
        NotPossible: the interpreter is unsupported, or a name is missing.
    """
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        raise NotPossible(FREE_THREADED)
    _check_imported(PRIVATE_NAMES, len(sys.modules))


@lru_cache(maxsize=1)  # until the next import
def _check_imported(rows: tuple[Names, ...], _modules: int) -> None:
    for row in rows:
        package = _package_of(row.owner)
        if package in sys.stdlib_module_names or sys.modules.get(package) is not None:
            _check(row)


def expected_names(owner: str) -> list[str]:
    """Return the names that the table lists for the installed version of an owner.

    Raises:
        NotPossible: one of them is missing.
    """
    rows = [row for row in PRIVATE_NAMES if row.owner == owner]
    assert rows, f"{owner} is not in the table"
    return [name for row in rows for name in _check(row)]


def expects(owner: str, name: str) -> bool:
    """Whether the table lists a name for the installed version; see `expected_names`."""
    is_listed = any(row.owner == owner and name in row.names.split() for row in PRIVATE_NAMES)
    assert is_listed, f"{owner} {name} is not in the table"
    return name in expected_names(owner)


@cache
def _check(row: Names) -> list[str]:
    """Return the names of a row if it applies."""
    package, (module, _, kind) = _package_of(row.owner), row.owner.partition(":")
    project = "Python" if package in sys.stdlib_module_names else package.lstrip("_")
    version = sys.version.split()[0] if project == "Python" else _version_of(project)
    if not row.since <= tuple(map(int, re.findall(r"\d+", version))) < row.before:
        return []
    try:
        owner = getattr(import_module(module), kind) if kind else import_module(module)
        missing = [name for name in row.names.split() if not _has(owner, name)]
    except ImportError, AttributeError:
        missing = row.names.split()
    if missing:
        raise NotPossible(
            f"the simulator does not support {project} {version}: it relies on "
            f"{row.owner.replace(':', '.')}.{missing[0]}, which is missing. Upgrade HyperCache, or "
            f"use another version of {project}"
        )
    return row.names.split()


def _version_of(project: str) -> str:
    try:
        return metadata.version(project)
    except metadata.PackageNotFoundError:  # it has another name, such as psycopg2-binary
        return str(getattr(sys.modules.get(project), "__version__", "0"))


def _package_of(owner: str) -> str:
    return owner.partition(":")[0].partition(".")[0]


def _has(owner: object, name: str) -> bool:
    """Whether an attribute exists, or a method of the class uses it."""
    members = (each for base in getattr(owner, "__mro__", ()) for each in vars(base).values())
    methods = (each for each in members if isinstance(each, FunctionType))
    return hasattr(owner, name) or any(name in each.__code__.co_names for each in methods)
