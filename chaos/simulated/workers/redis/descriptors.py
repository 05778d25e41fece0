"""Lets `select`, `poll`, `epoll` and `selectors` wait for simulated sockets in virtual time.

Their descriptors are numbered from `FIRST` in each process, so the numbers are the same in every
replay, and the kernel rejects them. Readiness is level-triggered. A call that involves only real
descriptors stays real. The socket pair with which a worker's threads wake its event loop counts as
simulated, although the kernel carries its bytes.
"""

import math
import select
import selectors
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial, partialmethod
from typing import Any, Final

import attrs
import trio

from chaos.simulated.workers.boundary import THREADS, Host, current_host, is_declared
from chaos.simulated.workers.in_place import replace_builtin, replace_in_class
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.redis.sockets import RedisEndpoint
from chaos.simulated.workers.threads import STEP_S, back_off, block_on, current_worker_thread
from cluster.unix import IS_UNIX

FIRST: Final = 1 << 24
FREE_POLLS: Final = 10
"""How many polls with a timeout of 0 can find nothing, at one instant, before time passes."""
SPIN_S_MAX: Final = 0.1
PAIR_S: Final = 1.0
"""How often to look at a socket pair without a write, in case one end was closed."""
IN, URGENT, OUT, HUNG_UP, INVALID = 0x1, 0x2, 0x4, 0x2000, 0x20
"""POLLIN, POLLPRI, POLLOUT, POLLRDHUP and POLLNVAL. epoll uses the same bits."""


@attrs.define
class _Spin:
    """The fruitless polls of a thread, since it last waited for anything else."""

    at_s: float = -1.0
    polls: int = 0
    waited_s: float = 0.0


class _Write:
    """The next write to a socket pair. Pollers wait for it as they do for a connection."""

    def __init__(self) -> None:
        self.done: Final = trio.Event()
        self.readable: Final = self.done.wait
        self.is_readable = False


class OwnPairs:
    """The socket pairs that a process has created, by descriptor."""

    def __init__(self) -> None:
        self.sockets: Final = dict[int, Any]()
        self.next_write = _Write()

    def __contains__(self, descriptor: int) -> bool:
        return descriptor in self.sockets and self.sockets[descriptor].fileno() == descriptor

    def wake(self) -> None:
        """Make the threads that poll look again. As in `waits`, this does not pass control."""
        if (thread := current_worker_thread()) is not None:
            write, self.next_write = self.next_write, _Write()
            write.is_readable = True
            thread.deferred.append(write.done.set)


def own_pairs(host: Host) -> OwnPairs:
    """Return the socket pairs of a host."""
    return host.local(OwnPairs, OwnPairs)


def _is_foreign(host: Host, descriptor: int) -> bool:
    """Whether something outside the simulation can make a descriptor ready."""
    return descriptor < FIRST and (descriptor not in own_pairs(host) or is_declared(host, THREADS))


def _ends(host: Host) -> list[RedisEndpoint]:
    return host.local(_ends, list)


def new_descriptor(host: Host, end: RedisEndpoint) -> int:
    """Return a descriptor for a connection."""
    _ends(host).append(end)
    return FIRST + len(_ends(host)) - 1


def wait_for(ends: Sequence[RedisEndpoint | _Write], timeout_s: float | None) -> None:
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


async def _any_readable(ends: Sequence[RedisEndpoint | _Write], seconds: float) -> None:
    async def watch(end: RedisEndpoint | _Write) -> None:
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
    host: Host, masks: dict[int, int], poll_real: Callable[[], Any], timeout_s: float | None
) -> list[tuple[int, int]]:
    """Return the events of simulated descriptors, followed by those of real ones."""
    __tracebackhide__ = True
    ends = {number: _ends(host)[number - FIRST] for number in masks if number >= FIRST}
    has_real, has_foreign = len(ends) < len(masks), any(_is_foreign(host, n) for n in masks)

    def events() -> list[tuple[int, int]]:
        found = [(n, _events_of(end) & (masks[n] | INVALID)) for n, end in ends.items()]
        return [each for each in found if each[1]] + (poll_real() if has_real else [])

    left_s, waited_s = math.inf if timeout_s is None else timeout_s, 0.0
    while not (found := events()):
        step_s = min(left_s, back_off(waited_s) if has_foreign else PAIR_S) if has_real else left_s
        awaited = [end for number, end in ends.items() if masks[number] & IN]
        wait_for([*awaited, *[own_pairs(host).next_write] * has_real], step_s)
        left_s, waited_s = left_s - step_s, waited_s + step_s
        if not left_s > 0 or current_worker_thread() is None:
            return events()
    return found


def _is_real_wait(host: Host, descriptors: Collection[int]) -> bool:
    if current_worker_thread() is None:
        return all(each < FIRST for each in descriptors)
    return bool(descriptors) and all(_is_foreign(host, each) for each in descriptors)


def _events_of(end: RedisEndpoint) -> int:
    return INVALID if end.is_closed else OUT | IN * end.is_readable | HUNG_UP * end.is_reset


def _number(file: Any) -> Any:
    return file.fileno() if hasattr(file, "fileno") else file


def _select(original: Callable[..., Any], /, *arguments: Any) -> Any:
    __tracebackhide__ = True
    if (host := current_host()) is None:
        return original(*arguments)
    lists = [[*each] for each in arguments[:3]]
    if _is_real_wait(host, masks := _masks_of(lists)):
        return original(*lists, *arguments[3:])
    real = [[each for each in files if _number(each) < FIRST] for files in lists]
    timeout_s = arguments[3] if arguments[3:] else None
    found = dict(_poll(host, masks, lambda: [*_masks_of(original(*real, 0)).items()], timeout_s))
    return tuple(
        [each for each in files if found.get(_number(each), 0) & (bit | INVALID)]
        for files, bit in zip(lists, (IN, OUT, URGENT), strict=True)
    )


def _masks_of(lists: Iterable[list[Any]]) -> dict[int, int]:
    masks = dict[int, int]()
    for files, bit in zip(lists, (IN, OUT, URGENT), strict=True):
        masks |= {number: masks.get(number, 0) | bit for number in map(_number, files)}
    return masks


def _pollers(host: Host) -> dict[object, dict[int, int]]:
    """Return the event masks of each poll or epoll object, by descriptor."""
    return host.local(_pollers, dict)


def _simulate_poller(patches: Patches, kind: Any, unit_s: float) -> None:
    """Replace the methods of a class, so that stored references and older objects work too."""
    originals = {name: getattr(kind, name) for name in ("register", "modify", "unregister", "poll")}
    is_epoll = unit_s == 1

    def change(poller: Any, name: str, fd: Any, *args: Any, **kwargs: Any) -> Any:
        if not (isinstance(number := _number(fd), int) and (host := current_host())):
            return originals[name](poller, fd, *args, **kwargs)
        masks = _pollers(host).setdefault(poller, {})
        if number < FIRST:
            originals[name](poller, fd, *args, **kwargs)
        if name == "unregister":
            masks.pop(number, None)
        else:
            masks[number] = (*args, *kwargs.values(), IN | OUT)[0]
        return None

    def poll(poller: Any, timeout: float | None = None, *args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        masks = _pollers(host).get(poller) if (host := current_host()) else None
        if host is None or masks is None or _is_real_wait(host, masks):
            return originals["poll"](poller, timeout, *args, **kwargs)
        if is_epoll:  # it forgets closed files
            for number in [n for n in masks if n >= FIRST and _ends(host)[n - FIRST].is_closed]:
                del masks[number]
        timeout_s = None if timeout is None or timeout < 0 else timeout * unit_s
        return _poll(host, {**masks}, partial(originals["poll"], poller, 0), timeout_s)

    for name in ("register", "modify", "unregister"):
        replace_in_class(patches, kind, name, partialmethod(change, name))
    replace_in_class(patches, kind, "poll", poll)


def simulate_descriptors(patches: Patches) -> None:
    """Replace the functions that wait for descriptors."""
    replace_builtin(patches, select.select, lambda original: partial(_select, original))
    if IS_UNIX:
        _simulate_poller(patches, type(select.poll()), 0.001)
    if sys.platform == "linux":
        _simulate_poller(patches, select.epoll, 1.0)
    else:  # kqueue is not simulated
        patches.set(selectors, "DefaultSelector", selectors.SelectSelector)
