"""Seeds the order in which trio runs its tasks.

trio shuffles each batch of runnable tasks, on purpose. With its generator seeded, and the batch
sorted before it is shuffled, a run is the same in every process. trio has no public API for this;
its own Hypothesis support sets the same two private names. If a trio release moves them, seeding
raises an error, since runs that only look repeatable would mislead developers who replay a seed.
"""

import contextlib
import importlib
import random
from collections.abc import Iterator
from typing import Final

import trio

_RUN_MODULE: Final = "trio._core._run"
_GENERATOR: Final = "_r"
_FLAG: Final = "_ALLOW_DETERMINISTIC_SCHEDULING"


@contextlib.contextmanager
def seeded_scheduler(seed: int) -> Iterator[None]:
    """Seed trio's task order inside the block.

    Raises:
        RuntimeError: If trio's scheduler internals have changed.
    """
    try:
        trio_run = importlib.import_module(_RUN_MODULE)
    except ImportError:
        trio_run = None
    generator = getattr(trio_run, _GENERATOR, None)
    flag = getattr(trio_run, _FLAG, None)
    if not isinstance(generator, random.Random) or not isinstance(flag, bool):
        raise RuntimeError(  # noqa: TRY004  # not a caller's type error: trio has changed
            f"runs are not reproducible with trio {trio.__version__}: its scheduler internals "
            f"have moved ({_RUN_MODULE}.{_GENERATOR} and .{_FLAG}). Install an earlier trio for "
            "simulations and tests under virtual time"
        )
    state = generator.getstate()
    generator.seed(seed)
    setattr(trio_run, _FLAG, True)
    try:
        yield
    finally:
        generator.setstate(state)
        setattr(trio_run, _FLAG, flag)
