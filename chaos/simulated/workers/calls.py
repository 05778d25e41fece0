"""`chaos.fault_point`, which makes the calls of any function fault points."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from functools import partial, wraps
from typing import Any, Final

import attrs
import outcome
import trio

from chaos.simulated.workers.descriptions import CHARS_MAX
from chaos.simulated.workers.patches import current_worker
from chaos.simulated.workers.points import AFTER_CALL, BEFORE_CALL, is_importing, point_here
from chaos.simulated.workers.process import Process, is_failed_check
from chaos.simulated.workers.threads import STEP_S, block_on, current_worker_thread, wait_at

LOSSES: Final = {BEFORE_CALL: "call", AFTER_CALL: "reply"}


def fault_point[**P, T](
    function: Callable[P, T], /, *, error: type[Exception] | Exception = ConnectionError
) -> Callable[P, T]:
    """Wrap a function or mock that stands for a remote service, so that faults reach its calls.

    A worker can be paused or killed before and after each call. With `lose_replies`, the wrapper
    raises `error`, either instead of the call or after it. Outside a worker, it only calls.

    Args:
        function: blocking or async.
        error: what the real client raises if its connection fails.
    """
    target: Any = function
    if not callable(target) or isinstance(target, type):
        raise TypeError(f"chaos.fault_point: pass a function or a mock, not {function!r:.80}")
    if not isinstance(sample := _failure(error, "call"), Exception):
        raise TypeError(f"chaos.fault_point: error must be an exception, not {sample!r:.80}")

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        if (call := _Call.begin(target, error, args, kwargs)) is None:
            return await target(*args, **kwargs)
        await call.before_async()
        return await call.after_async(partial(target, *args, **kwargs))

    def call_blocking(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        if (call := _Call.begin(target, error, args, kwargs)) is None:
            return target(*args, **kwargs)
        call.before()
        result = outcome.capture(partial(target, *args, **kwargs))
        if isinstance(result, outcome.Value) and inspect.iscoroutine(result.value):
            return call.after_async(result.unwrap)  # its effect is still to come
        return call.after(result)

    is_async = any(map(inspect.iscoroutinefunction, (target, target.__call__)))
    wrapper: Any = wraps(target, updated=())(call_async if is_async else call_blocking)
    return wrapper  # type: ignore[no-any-return]


def lose_call(process: Process, moment: str) -> str:
    """Make the call at the current fault point fail before or after its effect, and say how."""
    process.local(lose_call, list[str]).append(moment)
    return f"lost a {LOSSES[moment]}"


async def sleep_in_task(seconds: float) -> None:
    """Sleep on asyncio or trio, without a fault point."""
    if current_worker_thread() is None:
        with trio.move_on_after(seconds):
            await trio.Event().wait()
    else:
        asyncio.get_running_loop().call_later(seconds, (done := asyncio.Event()).set)
        await done.wait()


def _failure(error: Any, lost: str) -> Any:
    return error(f"a simulated fault lost the {lost}") if isinstance(error, type) else error


class _Call:
    """One call by a worker. The request and the reply each take `STEP_S`."""

    def __init__(self, process: Process, name: str, text: str, error: object) -> None:
        self._process: Final = process
        self._error: Final = error
        self._lost_at = ""
        self._point: Final = attrs.evolve(
            point_here(BEFORE_CALL), request=name, key=name.encode(), subjects=(name,), call=text
        )

    @classmethod
    def begin(cls, function: Any, error: object, args: Any, kwargs: Any) -> "_Call | None":
        if (process := current_worker()) is None or is_importing():
            return None
        name = getattr(function, "__name__", type(function).__name__)
        shown = [*map(repr, args), *(f"{key}={value!r}" for key, value in kwargs.items())]
        return cls(process, name, f"{name}({', '.join(shown):.{CHARS_MAX}})", error)

    def before(self) -> None:
        __tracebackhide__ = True
        block_on(self._process, self._send)
        wait_at(self._process, None, STEP_S)
        if self._lost_at == BEFORE_CALL:
            self.after(outcome.Value(None))

    async def before_async(self) -> None:
        __tracebackhide__ = True
        await self._visit(self._send)
        if self._lost_at == BEFORE_CALL:
            await self.after_async(partial(sleep_in_task, 0))

    def after(self, result: "outcome.Outcome[Any]") -> Any:
        __tracebackhide__ = True
        result, receive = self._reply(result)
        block_on(self._process, receive)
        wait_at(self._process, None, STEP_S)
        return result.unwrap()

    async def after_async(self, function: Callable[[], Awaitable[Any]]) -> Any:
        __tracebackhide__ = True
        result, receive = self._reply(await outcome.acapture(function))
        await self._visit(receive)
        return result.unwrap()

    async def _visit(self, reach: Callable[[], object]) -> None:
        reach() if current_worker_thread() is None else block_on(self._process, reach)
        await sleep_in_task(STEP_S)

    def _send(self) -> None:
        self._process.reach(self._point)
        if losses := self._process.local(lose_call, list[str]):
            self._lost_at = losses.pop()

    def _reply(self, result: Any) -> tuple["outcome.Outcome[Any]", Callable[[], object]]:
        """Return what the caller gets, and the visit of the fault point after the call."""
        __tracebackhide__ = True
        has_raised = isinstance(result, outcome.Error)
        if has_raised and (
            is_failed_check(result.error) or not isinstance(result.error, Exception)
        ):
            result.unwrap()  # neither a check nor a cancellation is the service's reply
        text = type(result.error).__name__ if has_raised else f"{result.value!r:.{CHARS_MAX}}"
        if self._lost_at:
            result = outcome.Error(
                _failure(self._error, LOSSES[self._lost_at]).with_traceback(None)
            )
            lost = "never sent" if self._lost_at == BEFORE_CALL else f"the lost reply was {text}"
            text = f"{type(result.error).__name__} ({lost})"
        point = attrs.evolve(self._point, moment=AFTER_CALL, result=text, ttl_s=0.0)
        return result, partial(self._process.reach, point)
