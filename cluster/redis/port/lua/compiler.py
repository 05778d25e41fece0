"""Compiles Lua to bytecode, which is much quicker to load into a state than the source.

The compiler has a state of its own, so a run is the same whether its script was cached or not.
Lua does not verify bytecode, so the only bytecode that a run may load is the output of this module.
"""

from threading import Lock
from typing import Final

from cluster.redis.core.script_cache import ScriptCache

COMPILED_BYTES_MAX: Final = 8 << 20
"""Most bytes of the sources and the bytecode that a process keeps."""
MEMORY_BYTES: Final = 256 * 1024
MEMORY_PER_BYTE: Final = 32
"""The compiler gets that memory, and so much for each byte of a source. Bytecode repeats the names
of upvalues in each nested function, so it can be hundreds of times as large as its source."""

_BYTECODE_MARK: Final = b"\x1b"
_COMPILER: Final = b"""
local compiled, problem = loadstring(...)
return compiled and string.dump(compiled), problem
"""
_COMPILED: Final = ScriptCache(COMPILED_BYTES_MAX)
_LOCK: Final = Lock()
"""Guards the cache, since several nodes may run in the threads of one process."""


class CompileError(Exception):
    """Raised for a text that is no Lua source; the message is that of Lua."""


def bytecode_of_script(source: bytes) -> bytes:
    """Return the bytecode of a client's script, if possible from the cache; see `compile_lua`."""
    with _LOCK:
        bytecode = _COMPILED.get(source)
    if bytecode is None:
        text = b"--" + source if source.startswith(b"#!") else source  # lines keep their numbers
        bytecode = compile_lua(text, b"@user_script")
        with _LOCK:
            _COMPILED.add(source, bytecode)
    return bytecode


def compile_lua(source: bytes, chunk_name: bytes) -> bytes:
    """Return the bytecode of a source, with its line numbers.

    Raises:
        CompileError: it is no Lua.
        LuaMemoryError: its bytecode would be too large.
    """
    from lupa import lua51  # noqa: PLC0415 - an extra

    if source.startswith(_BYTECODE_MARK):
        raise CompileError("user_script: binary code")
    lua = lua51.LuaRuntime(encoding=None, max_memory=MEMORY_BYTES + MEMORY_PER_BYTE * len(source))
    bytecode, problem = lua.execute(_COMPILER, source, chunk_name)
    if bytecode is None:
        raise CompileError(problem.decode(errors="surrogateescape"))
    return bytes(bytecode)
