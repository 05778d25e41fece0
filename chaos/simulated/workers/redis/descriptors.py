"""Lets `select`, `poll`, `epoll` and `selectors` wait for simulated sockets in virtual time.

Their descriptors are numbered from `FIRST` in each process, so the numbers are the same in every
replay, and the kernel rejects them. Readiness is level-triggered. A call that involves only real
descriptors stays real.
"""

import math
import select
import selectors
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial, partialmethod
from typing import Any, Final

import attrs
import trio

from chaos.simulated.workers.boundary import Host, current_host
from chaos.simulated.workers.in_place import replace_builtin, replace_in_class
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.redis.sockets import RedisEndpoint
from chaos.simulated.workers.threads import STEP_S, back_off, block_on, current_worker_thread

FIRST: Final = 1 << 24
FREE_POLLS: Final = 10
"""How many polls with a timeout of 0 can find nothing, at one instant, before time passes."""
SPIN_S_MAX: Final = 0.1
IN, OUT, HUNG_UP, INVALID = 0x1, 0x4, 0x2000, 0x20
"""POLLIN, POLLOUT, POLLRDHUP and POLLNVAL. epoll uses the same bits."""


@attrs.define
class _Spin:
    """The fruitless polls of a thread, since it last waited for anything else."""

    at_s: float = -1.0
    polls: int = 0
    waited_s: float = 0.0


def _ends(host: Host) -> list[RedisEndpoint]:
    return host.local(_ends, list)


def new_descriptor(host: Host, end: RedisEndpoint) -> int:
    """Return a descriptor for a connection."""
    _ends(host).append(end)
    return FIRST + len(_ends(host)) - 1


def wait_for(ends: Sequence[RedisEndpoint], timeout_s: float | None) -> None:
    """Block until a connection is readable or a timeout ends. Fixtures have nothing to wait for.

    A loop that polls with a timeout of 0 waits a little longer each time, or it would never end.
    """
    __tracebackhide__ = True
    if (thread := current_worker_thread()) is None:
        return
    process, world = thread.process, thread.process.simulation.world
    if timeout_s != 0:
        lead_s = process.simulation.seen_s() - world.now_s()
        block_on(process, partial(_any_readable, ends, (timeout_s or math.inf) + lead_s))
        return
    spin = process.local((_Spin, thread), _Spin)
    if spin.at_s != world.now_s():
        spin.polls, spin.waited_s = 0, 0.0
    spin.polls += 1
    if spin.polls > FREE_POLLS:
        step_s = min(STEP_S + spin.waited_s / 16, SPIN_S_MAX)
        block_on(process, partial(_any_readable, ends, step_s))
        spin.waited_s = 0.0 if any(each.is_readable for each in ends) else spin.waited_s + step_s
    spin.at_s = world.now_s()


async def _any_readable(ends: Sequence[RedisEndpoint], seconds: float) -> None:
    async def watch(end: RedisEndpoint) -> None:
        await end.readable()
        scope.cancel()

    with trio.move_on_after(max(seconds, 1e-6)) as scope:  # a shorter time may round to nothing
        if len(ends) == 1:
            await ends[0].readable()
            return
        async with trio.open_nursery() as nursery:
            for end in ends:
                nursery.start_soon(watch, end)
            await trio.sleep_forever()


def _poll(
    host: Host, masks: dict[int, int], poll_real: Callable[[], Any] | None, timeout_s: float | None
) -> list[tuple[int, int]]:
    """Return the events of simulated descriptors, followed by those of real ones."""
    __tracebackhide__ = True
    ends = {number: _ends(host)[number - FIRST] for number in masks}

    def events() -> list[tuple[int, int]]:
        found = [
            (number, _events_of(end) & (masks[number] | INVALID)) for number, end in ends.items()
        ]
        return [each for each in found if each[1]] + (poll_real() if poll_real else [])

    left_s, waited_s = math.inf if timeout_s is None else timeout_s, 0.0
    while not (found := events()):
        step_s = min(left_s, back_off(waited_s)) if poll_real else left_s
        wait_for([end for n, end in ends.items() if masks[n] & IN], step_s)
        left_s, waited_s = left_s - step_s, waited_s + step_s
        if not left_s > 0 or current_worker_thread() is None:
            return events()
    return found


def _events_of(end: RedisEndpoint) -> int:
    return INVALID if end.is_closed else OUT | IN * end.is_readable | HUNG_UP * end.is_reset


def _number(file: Any) -> int:
    return file.fileno() if hasattr(file, "fileno") else file  # type: ignore[no-any-return]


def _select(original: Callable[..., Any], /, *arguments: Any) -> Any:
    __tracebackhide__ = True
    if (host := current_host()) is None:
        return original(*arguments)
    lists = [[*each] for each in arguments[:3]]
    real = [[each for each in files if _number(each) < FIRST] for files in lists]
    if real == lists and (any(real) or current_worker_thread() is None):
        return original(*lists, *arguments[3:])

    def bits(groups: Iterable[list[Any]]) -> dict[int, int]:
        masks = dict[int, int]()
        for files, bit in zip(groups, (IN, OUT, 0x2), strict=True):
            masks |= {n: masks.get(n, 0) | bit for n in map(_number, files)}
        return masks

    masks = {number: mask for number, mask in bits(lists).items() if number >= FIRST}
    poll_real = (lambda: [*bits(original(*real, 0)).items()]) if any(real) else None
    found = dict(_poll(host, masks, poll_real, (*arguments[3:], None)[0]))
    return tuple(
        [each for each in files if found.get(_number(each), 0) & (bit | INVALID)]
        for files, bit in zip(lists, (IN, OUT, 0x2), strict=True)
    )


def _simulate_poller(patches: Patches, kind: Any, unit_s: float) -> None:
    """Replace the methods of a class, so that stored references and older objects work too."""
    originals = {name: getattr(kind, name) for name in ("register", "modify", "unregister", "poll")}
    is_epoll = unit_s == 1

    def change(poller: Any, name: str, fd: Any, *args: Any, **kwargs: Any) -> Any:
        if not (isinstance(number := _number(fd), int) and (host := current_host())):
            return originals[name](poller, fd, *args, **kwargs)
        masks: dict[int, int] = host.local(kind, dict).setdefault(poller, {})
        if number < FIRST:
            originals[name](poller, fd, *args, **kwargs)
        if name == "unregister":
            masks.pop(number, None)
        else:
            masks[number] = (*args, *kwargs.values(), IN | OUT)[0]
        return None

    def poll(poller: Any, timeout: float | None = None, *args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        known = host.local(kind, dict).get(poller) if (host := current_host()) else None
        if host is None or known is None or (known and max(known) < FIRST):
            return originals["poll"](poller, timeout, *args, **kwargs)
        masks = {number: mask for number, mask in known.items() if number >= FIRST}
        if is_epoll:  # it forgets closed files
            masks = {n: mask for n, mask in masks.items() if not _ends(host)[n - FIRST].is_closed}
        has_real = min(known, default=FIRST) < FIRST
        poll_real = partial(originals["poll"], poller, 0) if has_real else None
        timeout_s = None if timeout is None or timeout < 0 else timeout * unit_s
        return _poll(host, masks, poll_real, timeout_s)

    for name in ("register", "modify", "unregister"):
        replace_in_class(patches, kind, name, partialmethod(change, name))
    replace_in_class(patches, kind, "poll", poll)


def simulate_descriptors(patches: Patches) -> None:
    """Replace the functions that wait for descriptors."""
    replace_builtin(patches, select.select, lambda original: partial(_select, original))
    if sys.platform != "win32":
        _simulate_poller(patches, type(select.poll()), 0.001)
    if sys.platform == "linux":
        _simulate_poller(patches, select.epoll, 1.0)
    else:  # kqueue is not simulated
        patches.set(selectors, "DefaultSelector", selectors.SelectSelector)
