"""Reversible changes to other code, which are prepared once and applied for each run.

Invariant: between runs, nothing is patched. So a fixture's mocks nest properly with our patches.

Preparing the patches takes longer than a short run, while applying them is a few assignments. They
are prepared again if a module has been imported, or if a target has changed, as after a mock.
"""

import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, Final, NamedTuple

_MISSING: Final = object()


class Swap(NamedTuple):
    """One change. It can be applied again whenever `read` returns `before`."""

    read: Callable[[], object]
    before: object
    apply: Callable[[], object] = tuple
    undo: Callable[[], object] = tuple


_prepared: Final[dict[object, tuple[object, list[Swap]]]] = {}
"""By the function that has made them: the state of the process at that time, and the swaps."""


class Swaps(ExitStack):
    """Changes that are undone on exit."""

    def __init__(self, recorded: list[Swap] | None = None) -> None:
        super().__init__()
        self._recorded: Final = recorded

    def swap(self, swap: Swap) -> None:
        """Apply a change."""
        if self._recorded is None:
            self.callback(swap.undo)
        else:
            self._recorded.append(swap)
        swap.apply()

    def set(self, owner: object, name: str, value: object) -> None:
        """Replace or add an attribute."""
        self.depend_on(owner, name)
        read = partial(vars(owner).get, name, _MISSING)
        undo = partial(setattr, owner, name, read())
        if read() is _MISSING:
            undo = partial(delattr, owner, name)
        self.swap(Swap(read, read(), partial(setattr, owner, name, value), undo))

    def depend_on(self, owner: object, name: str) -> None:
        """Prepare the changes again if this attribute is replaced, even in a base class."""
        if self._recorded is not None:
            for each in owner.__mro__ if isinstance(owner, type) else [owner]:
                read = partial(vars(each).get, name, _MISSING)
                self._recorded.append(Swap(read, read()))
                if name in vars(each):
                    break

    def reuse(self, prepare: Callable[..., None], *arguments: Any) -> None:
        """Like `prepare(self, *arguments)`, but repeat the swaps of an earlier call if possible.

        The function may only make swaps, and its replacements must hold no state of a run.
        """
        applied: list[Swap] = []
        self.callback(_undo, applied)
        state, swaps = _prepared.get(prepare, (None, []))
        if state == (arguments, list(sys.modules.values())):
            for each in swaps:
                if each.read() is not each.before:
                    _undo(applied)
                    break
                applied.append(each)
                each.apply()
            else:
                return
        prepare(type(self)(applied), *arguments)
        _prepared[prepare] = (arguments, list(sys.modules.values())), applied.copy()

    def callback(self, callback: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Call a function on exit."""
        assert self._recorded is None, "`reuse` cannot repeat this: use `Simulation.after_run`"
        return super().callback(callback, *args, **kwargs)


def _undo(applied: list[Swap]) -> None:
    while applied:
        applied.pop().undo()
