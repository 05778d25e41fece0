"""Seeds the order in which trio runs its tasks.

trio shuffles each batch of runnable tasks, on purpose. With its generator seeded, and the batch
sorted before it is shuffled, a run is the same in every process. trio has no public API for this;
its own Hypothesis support sets the same two private names. If a trio release moves them, seeding
raises an error, since runs that only look repeatable would mislead developers who replay a seed.
"""

import contextlib
import importlib
import random
import threading
from collections.abc import Iterator
from typing import Any, Final

import trio

_RUN_MODULE: Final = "trio._core._run"
_GENERATOR: Final = "_r"
_FLAG: Final = "_ALLOW_DETERMINISTIC_SCHEDULING"


class _PerThread(threading.local):
    """Replaces trio's generator, so that event loops in other threads do not draw from the seed."""

    def __init__(self) -> None:
        self.generator = random.Random()  # noqa: S311  # only shuffles tasks

    def shuffle(self, tasks: list[Any]) -> None:
        if len(tasks) > 1:  # trio calls this in every iteration, mostly with one task
            self.generator.shuffle(tasks)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.generator, name)


@contextlib.contextmanager
def seeded_scheduler(seed: int) -> Iterator[None]:
    """Seed trio's task order in this thread, inside the block.

    Raises:
        RuntimeError: If trio's scheduler internals have changed.
    """
    try:
        trio_run = importlib.import_module(_RUN_MODULE)
    except ImportError:
        trio_run = None
    generator = getattr(trio_run, _GENERATOR, None)
    flag = getattr(trio_run, _FLAG, None)
    if not isinstance(generator, random.Random | _PerThread) or not isinstance(flag, bool):
        raise RuntimeError(  # noqa: TRY004  # not a caller's type error: trio has changed
            f"runs are not reproducible with trio {trio.__version__}: its scheduler internals "
            f"have moved ({_RUN_MODULE}.{_GENERATOR} and .{_FLAG}). Install an earlier trio for "
            "simulations and tests under virtual time"
        )
    per_thread = _PerThread()
    per_thread.generator = generator.generator if isinstance(generator, _PerThread) else generator
    state = generator.getstate()
    generator.seed(seed)
    setattr(trio_run, _GENERATOR, per_thread)
    setattr(trio_run, _FLAG, True)
    try:
        yield
    finally:
        setattr(trio_run, _GENERATOR, generator)
        generator.setstate(state)
        setattr(trio_run, _FLAG, flag)
