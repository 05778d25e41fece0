"""A pytest plugin that keeps the fixtures of a simulated test away from real services.

Invariant: an ordinary test gets the same fixtures whether or not a simulated test precedes it.

A test is guarded from its set-up until its own fixtures are torn down. A fixture with a wider scope
is no part of a run. If an ordinary test uses it too, it is left alone, and so are its threads.
Otherwise it is only kept from Redis and HyperCache, which its author takes to be simulated.

Pytest cannot tell in advance which fixtures a test requests by name. So one that has used the
simulated Redis is torn down before the next ordinary test, and set up again when it is needed.
"""

import sys
import threading
from collections.abc import Callable, Generator
from contextlib import ExitStack
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

import pytest
from _pytest.skipping import evaluate_skip_marks

from actors.testing import postponed_signals
from chaos.search.fixture_cache import IS_REQUESTED
from chaos.search.fixture_redis import FixtureRedis
from chaos.simulated.workers.boundary import Fixtures
from chaos.simulated.workers.connections import guard_connections
from chaos.simulated.workers.escapes import calling_modules
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.redis.addresses import Addresses
from chaos.simulated.workers.redis.redis_py import simulate_redis_py
from chaos.simulated.world import SimulatedWorld

_IS_REPORTING: Final = ContextVar("is_reporting", default=False)
_guarded: Final = set[object]()
"""The wide fixtures that only simulated tests have used so far."""
_simulated: Final = dict[object, Callable[[], None]]()
"""The wide fixtures that may depend on the simulated Redis, each with its teardown."""


class FixtureGuard(Fixtures):
    """Is in force from its creation until `close`. `addresses` is the test's `redis`.

    Attributes:
        is_wide: whether a fixture with a wider scope than the function is running.
    """

    def __init__(self, item: pytest.Item, addresses: Addresses) -> None:
        super().__init__()
        add_hooks(item.config)
        self.item: Final = item
        self.addresses: Final = addresses
        self.redis: Final = FixtureRedis(addresses) if addresses else None
        self.is_wide = self._has_finalizer = False
        with postponed_signals(), Patches() as patches:
            guard_connections(patches)
            if self.redis is not None:
                self.open_redis = self.redis.connect
                simulate_redis_py(patches)
            patches.set(Fixtures, "current", self)
            self._patches: Final = patches.pop_all()

    def is_exempt(self, *, is_redis: bool) -> bool:
        """Plugins also send the test's reports to other programs."""
        is_store = is_redis or any(each.startswith("cluster.client.") for each in calling_modules())
        return _IS_REPORTING.get() or (self.is_wide and not is_store)

    async def copy_to(self, world: SimulatedWorld) -> None:
        """Start a run: load what fixtures have written, and let its declarations apply to them."""
        self.known_services = world.supervisor.simulation.known_services
        if self.redis is not None:
            await self.redis.copy_to(world)

    def end_with_test(self) -> None:
        """Close after the test's own teardown. The first call comes before its own fixtures."""
        if not self._has_finalizer:
            self._has_finalizer = True
            self.item.addfinalizer(self.close)
            self.item.addfinalizer(self.watch_threads())

    @property
    def commands(self) -> int:
        """The number of commands that fixtures have sent to the simulated Redis."""
        return self.redis.commands if self.redis else 0

    def take_refusal(self) -> Exception | None:
        """Return the error that must fail the current phase, even if it was caught."""
        error, self.refusal = self.refusal, None
        return error

    def close(self) -> None:
        """End the guard. This is idempotent."""
        __tracebackhide__ = True
        with postponed_signals():
            self._patches.close()
        if error := self.take_refusal():
            raise error


def add_hooks(config: pytest.Config) -> None:
    """Register this module with pytest. This is idempotent."""
    if not config.pluginmanager.has_plugin(__name__):
        config.pluginmanager.register(sys.modules[__name__])


def _current() -> FixtureGuard | None:
    return Fixtures.current if isinstance(Fixtures.current, FixtureGuard) else None


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(
    fixturedef: "pytest.FixtureDef[Any]", request: Any
) -> Generator[None, Any]:
    """Guard a fixture according to its scope and its users."""
    guard = _current()
    if request.scope == "function":
        if guard:
            guard.end_with_test()
        with IS_REQUESTED.set(
            bool(guard) and request.fixturename in _fixtures(request.node).argnames
        ):
            yield
        return
    commands = guard.commands if guard else 0
    if guard and not _serves_ordinary_test(fixturedef, request):
        yield from _guard_wide_fixture(guard, fixturedef, request)
    else:
        before, teardown = {*threading.enumerate()}, Patches()
        request.addfinalizer(teardown.close)  # the teardown may happen during a simulated test
        with Patches() as patches:
            patches.set(Fixtures, "current", None)
            yield
        request.addfinalizer(partial(teardown.set, Fixtures, "current", None))
        Fixtures.foreign_threads.update({*threading.enumerate()} - before)
    # Pytest tears down a fixture's dependents too, unless they have requested it by name.
    may_depend = bool(_simulated) and "request" in fixturedef.argnames
    if may_depend or (guard and guard.commands > commands):
        _simulated[fixturedef] = partial(fixturedef.finish, request)
        request.addfinalizer(partial(_simulated.pop, fixturedef))


def _serves_ordinary_test(fixture: object, request: pytest.FixtureRequest) -> bool:
    return any(
        fixture in _fixtures(item).name2fixturedefs.get(request.fixturename or "", ())
        and not _is_skipped(item)
        for item in request.session.items
        if isinstance(item, pytest.Function) and request.node in item.listchain()
        if not _is_simulated(item)
    )


def _is_simulated(item: pytest.Item) -> bool:
    return isinstance(item, pytest.Function) and hasattr(item.function, "hypercache_search")


def _fixtures(item: pytest.Function) -> Any:
    return item._fixtureinfo  # noqa: SLF001 - `fixturenames` is ambiguous


def _is_skipped(item: pytest.Item) -> bool:
    try:
        return evaluate_skip_marks(item) is not None
    except pytest.fail.Exception, TypeError:  # pytest reports an invalid mark, and runs no fixture
        return True


def _guard_wide_fixture(
    guard: FixtureGuard, fixture: "pytest.FixtureDef[Any]", request: Any
) -> Generator[None, Any]:
    teardown = Patches()

    def guard_teardown() -> None:
        """Give it an empty Redis even without `redis=True`: a refusal would fail another test."""
        if fixture not in _guarded:
            return
        _guarded.remove(fixture)
        later = FixtureGuard(guard.item, guard.addresses or True)
        teardown.callback(later.close)
        assert later.redis is not None, "it has addresses"
        later.is_wide = later.redis.has_run = True

    request.addfinalizer(teardown.close)  # finalizers run in reverse order
    with Patches() as patches:
        for each in filter(None, (guard, guard.redis)):
            patches.set(each, "is_wide", True)
        outcome = yield
    _guarded.add(fixture)
    request.addfinalizer(guard_teardown)
    if outcome.excinfo or guard.refusal:  # or pytest would keep the result for later tests
        guard.item.addfinalizer(partial(fixture.finish, request))


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Before an ordinary test, tear down what may depend on the simulated Redis, newest first."""
    with ExitStack() as stack:
        for finish in () if _is_simulated(item) else _simulated.values():
            stack.callback(finish)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Let the fixtures that an ordinary test has requested by name clean up the real Redis."""
    if isinstance(item, pytest.Function) and not _is_simulated(item):
        _guarded.difference_update(item._request._fixture_defs.values())  # noqa: SLF001 - no public way


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call() -> None:
    """End the guard with a test that has no fixtures of its own."""
    if guard := _current():
        guard.end_with_test()


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(call: "pytest.CallInfo[None]") -> Generator[None]:
    """Fail a phase in which something was refused."""
    error = guard.take_refusal() if (guard := _current()) else None
    if error and (call.excinfo is None or call.excinfo.errisinstance(pytest.skip.Exception)):
        call.excinfo = pytest.ExceptionInfo.from_exception(error)
    elif error and call.excinfo and str(error) not in str(call.excinfo.value):
        call.excinfo.value.add_note(f"Likely cause: {error}")
    if guard and call.when == "teardown":  # the set-up has failed
        guard.close()
    yield from pytest_runtest_logreport()


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_logreport() -> Generator[None]:
    """Let other plugins send reports."""
    with _IS_REPORTING.set(True):
        yield


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish() -> None:
    """End the guard after Ctrl-C."""
    if guard := _current():
        guard.close()
