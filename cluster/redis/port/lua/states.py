"""Keeps a few Lua states between runs, because creating one takes longer than most scripts.

A state belongs to one run at a time. `sandbox.lua` creates everything that a script can reach anew
for each run, so whatever the script leaves behind is garbage.
"""

from collections import deque
from functools import cache
from importlib import resources
from typing import Any, Final, NamedTuple

from cluster.redis.port.lua.compiler import compile_lua

IDLE_STATES_MAX: Final = 4
"""Several runs overlap only if they pause, or if nodes share a process."""
IDLE_BYTES_MAX: Final = 96 * 1024
"""A state whose stack or string table has grown is dropped, or the next run would lack memory."""

_SANDBOX: Final = resources.files(__package__).joinpath("sandbox.lua").read_bytes()


class LuaState(NamedTuple):
    """A `LuaRuntime`, and `sandbox.lua` as a function in it."""

    lua: Any
    sandbox: Any


_IDLE: Final = deque[LuaState](maxlen=IDLE_STATES_MAX)


def take_state() -> LuaState:
    """Return an idle state, or else a new one."""
    try:
        return _IDLE.pop()
    except IndexError:
        from lupa import lua51  # noqa: PLC0415 - an extra

    lua = lua51.LuaRuntime(
        encoding=None,
        attribute_filter=_nothing,
        register_eval=False,
        register_builtins=False,
        unpack_returned_tuples=True,
        max_memory=0,  # the sandbox sets it
    )
    return LuaState(lua, lua.compile(_sandbox()))


def give_back(state: LuaState) -> None:
    """Free what a finished run has left in its state, and keep the state for another run."""
    state.lua.gccollect()
    if state.lua.get_memory_used() <= IDLE_BYTES_MAX:
        _IDLE.append(state)


@cache
def _sandbox() -> bytes:
    return compile_lua(_SANDBOX, b"=sandbox")


def _nothing(*_: Any) -> Any:
    """Refuse a script the attributes of Python objects."""
    raise AttributeError("scripts cannot access Python objects")
