"""Keeps the fixtures of a simulated test away from real services.

A test is guarded from its set-up until its own fixtures are torn down. A fixture with a wider
scope that was set up in that time is guarded again for its teardown, whenever that happens.
Fixtures that only other tests have set up are left alone.
"""

from collections.abc import Generator
from contextvars import ContextVar
from typing import Final

import pytest

from actors.testing import postponed_signals
from chaos.search.fixture_redis import FixtureRedis
from chaos.simulated.workers.boundary import Fixtures
from chaos.simulated.workers.connections import guard_connections
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.redis.addresses import Addresses
from chaos.simulated.workers.redis.redis_py import simulate_redis_py
from chaos.simulated.world import SimulatedWorld

_IS_REPORTING: Final = ContextVar("is_reporting", default=False)


class FixtureGuard(Fixtures):
    """Is in force from its creation until `close`."""

    def __init__(self, redis: FixtureRedis | None) -> None:
        super().__init__()
        self.redis: Final = redis
        self._has_finalizer = False
        with postponed_signals(), Patches() as patches:
            guard_connections(patches)
            if redis is not None:
                self.open_redis = redis.connect
                simulate_redis_py(patches)
            patches.set(Fixtures, "current", self)
            self._patches: Final = patches.pop_all()

    def is_exempt(self) -> bool:
        """Plugins also send the test's reports to other programs."""
        return _IS_REPORTING.get() or super().is_exempt()

    async def copy_to(self, world: SimulatedWorld) -> None:
        """Start a run: load what fixtures have written, and let its declarations apply to them."""
        self.known_services = world.supervisor.simulation.known_services
        if self.redis is not None:
            await self.redis.copy_to(world)

    def end_with(self, item: pytest.Item) -> None:
        """Close after the test's own teardown. The first call comes before its own fixtures."""
        if not self._has_finalizer:
            self._has_finalizer = True
            item.addfinalizer(self.close)
            item.addfinalizer(self.watch_threads())
            if self.redis is not None:
                self.redis.is_shared = False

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


def guard_fixtures(item: pytest.Item, redis: Addresses) -> FixtureGuard:
    """Guard a run of a test, before any of its fixtures. `redis` is the argument of the test."""
    if not item.config.pluginmanager.has_plugin(__name__):
        item.config.pluginmanager.register(_Hooks(), __name__)
    return FixtureGuard(FixtureRedis(redis) if redis else None)


def _current() -> FixtureGuard | None:
    return Fixtures.current if isinstance(Fixtures.current, FixtureGuard) else None


class _Hooks:
    """The pytest plugin that ends guards, and reports their refusals."""

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, request: pytest.FixtureRequest) -> Generator[None]:
        guard, later = _current(), list[FixtureGuard]()
        is_shared = guard is not None and request.scope != "function"
        if is_shared:  # finalizers run in reverse order, so these two enclose the fixture's own
            request.addfinalizer(lambda: later.pop().close())
        elif guard:
            guard.end_with(request.node)
        yield
        if guard and is_shared:
            redis = guard.redis and guard.redis.for_teardown()
            request.addfinalizer(lambda: later.append(FixtureGuard(redis)))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        if guard := _current():
            guard.end_with(item)

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, call: "pytest.CallInfo[None]") -> Generator[None]:
        error = guard.take_refusal() if (guard := _current()) else None
        if error and (call.excinfo is None or call.excinfo.errisinstance(pytest.skip.Exception)):
            call.excinfo = pytest.ExceptionInfo.from_exception(error)
        elif error and call.excinfo and str(error) not in str(call.excinfo.value):
            call.excinfo.value.add_note(f"Likely cause: {error}")
        if guard and call.when == "teardown":  # the set-up has failed
            guard.close()
        yield from self.pytest_runtest_logreport()

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_logreport(self) -> Generator[None]:
        token = _IS_REPORTING.set(True)
        yield
        _IS_REPORTING.reset(token)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self) -> None:
        if guard := _current():  # after Ctrl-C
            guard.close()
