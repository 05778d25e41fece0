"""The garbage collector of a node process: which objects it skips, when it runs, and for how long.

Records are bytes in dicts that the node creates as it starts, so the collector has to visit only
the requests under way. Objects that exist before the node starts, or that it creates until it
serves, live as long as the process. They are frozen, so that no full collection visits them again:
the first one would take 12 ms while clients wait.

This concerns the process. Simulated nodes share one, and do not use this module.
"""

import contextlib
import gc
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Final

import trio

from cluster.core.telemetry.metrics import Registry

PAUSE_MAX: Final = "hypercache_dist_gc_pause_max_seconds"

YOUNG_MAX: Final = 150
"""New objects after which a young collection runs; the whole node waits for it. On a node with
little to do, the objects have left the processor's caches by then: 700 objects took up to 6 ms,
and Python's default is 2,000. The total number of visited objects stays the same."""

BUSY_YOUNG_MAX: Final = 5000
"""The same under load. Then the new objects are requests under way, which end before a rarer
collection has to visit them."""

BUSY_COLLECTIONS: Final = 10
BUSY_WITHIN_S: Final = 0.2
"""A node is under load if it collects this often within this time."""

BUSY_S: Final = 1.0
"""How long it then collects rarely. So the objects of a load that has ended are visited while the
caches still hold them."""

FULL_SHARE: Final = 0.01
"""The share of the node's CPU time that full collections may take. They visit all connections,
which takes 70 ms with 500 clients, and requests that wait long would cause one after the other."""

_OLDEST: Final = 2
_NEVER: Final = 1 << 30
"""The generation of a full collection, and a threshold that it does not reach."""


class FullCollections:
    """Keeps full collections within `FULL_SHARE` of the time that a clock of CPU seconds shows."""

    def __init__(self, cpu_s: Callable[[], float]) -> None:
        self._cpu_s: Final = cpu_s
        self._usual_threshold: Final = gc.get_threshold()[_OLDEST]
        self._began_s = 0.0
        self._allowed_at_s = 0.0

    def note(self, phase: str, info: dict[str, Any]) -> None:
        """Take the start or the end of a collection, as `gc.callbacks` get it."""
        if info["generation"] == 0:  # a young collection
            return
        now_s = self._cpu_s()
        if phase == "start":
            self._began_s = now_s
            return
        if info["generation"] == _OLDEST:
            self._allowed_at_s = now_s + (now_s - self._began_s) / FULL_SHARE
        young, middle, _ = gc.get_threshold()
        oldest = _NEVER if now_s < self._allowed_at_s else self._usual_threshold
        gc.set_threshold(young, middle, oldest)


def collect_and_freeze() -> None:
    """Collect garbage now, and exclude all remaining objects from later collections."""
    gc.collect()
    gc.freeze()
    # The next full collection waits until there are a quarter more objects than the last one found,
    # even if those are frozen since. Without this second call, it would have very many to visit.
    gc.collect()


@contextlib.contextmanager
def tuned_collector(registry: Registry) -> Iterator[None]:
    """In the block, collections skip existing objects and are timed, and full ones are rare."""
    longest = registry.gauge(PAUSE_MAX, "Longest garbage collection pause.").labels()
    began_s = 0.0
    full_collections = FullCollections(time.process_time)

    def note(phase: str, info: dict[str, Any]) -> None:
        nonlocal began_s
        full_collections.note(phase, info)
        # Not the environment's clock: this may run in any thread, and only measures a duration.
        now_s = time.perf_counter()
        if phase == "start":
            began_s = now_s
        elif now_s - began_s > longest.value:
            longest.set(now_s - began_s)

    collect_and_freeze()
    before, *others = gc.get_threshold()
    gc.set_threshold(min(before, YOUNG_MAX), *others)
    gc.callbacks.append(note)
    try:
        yield
    finally:
        gc.callbacks.remove(note)
        gc.set_threshold(before, *others)


async def collect_rarely_under_load() -> None:
    """Raise the threshold of young collections for `BUSY_S` whenever they become frequent.

    Runs until it is cancelled. It has no timer while the node is not under load.
    """
    while True:
        await _wait_for_load()
        before = gc.get_threshold()[0]
        gc.set_threshold(max(before, BUSY_YOUNG_MAX))
        try:
            await trio.sleep(BUSY_S)
        finally:
            gc.set_threshold(before)


async def _wait_for_load() -> None:
    token = trio.lowlevel.current_trio_token()
    busy = trio.Event()
    now = trio.lowlevel.current_clock().current_time
    times = deque[float](maxlen=BUSY_COLLECTIONS)

    def note(phase: str, _: dict[str, Any]) -> None:
        if phase == "start":
            times.append(now())
            if len(times) == BUSY_COLLECTIONS and times[-1] - times[0] < BUSY_WITHIN_S:
                times.clear()
                token.run_sync_soon(busy.set)  # this runs in any thread, and inside any code

    gc.callbacks.append(note)
    try:
        await busy.wait()
    finally:
        gc.callbacks.remove(note)
