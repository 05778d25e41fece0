"""Runs one Lua script.

Each run has a Lua state of its own, so scripts cannot disturb each other. A script sees the
functions of Lua that only compute, the libraries of Redis, and `redis.call`. Instructions,
processor time, memory and calls are limited.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from hashlib import sha1
from importlib import resources
from math import floor
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.redis.answers import RESP2, RESP3, Answer, Problem, number_text
from cluster.gateway.redis.lua import bit, cjson, cmsgpack, patterns, structs
from cluster.gateway.redis.lua.bridge import (
    RESULTS_MAX,
    ArgumentError,
    Bridge,
    Library,
    LibraryError,
    ScriptLimitError,
    truncated,
)
from cluster.gateway.redis.lua.replies import fields_of, from_lua, to_lua


@attrs.frozen
class ScriptLimits:
    """What one run may use.

    Attributes:
        steps: instructions; 60,000 take about 1 ms.
        time_s: processor time, checked every `STEPS_AT_ONCE` instructions; and the same again to
            convert the result. `steps` is not enough, since one instruction may copy a long text.
        calls: commands.
    """

    steps: int
    time_s: float
    calls: int


ON_ONE_KEY: Final = ScriptLimits(300_000, 0.05, 1_000)
ON_ALL_KEYS: Final = ScriptLimits(3_000_000, 1.0, 20_000)
"""In ordered databases, one script clears a cache or requeues all tasks of a dead worker."""
STEPS_AT_ONCE: Final = 1_000
MEMORY_BYTES_MIN: Final = 16 << 20
MEMORY_VALUES: Final = 8
"""Memory of a run: this much, or this many of the largest values."""

Call: TypeAlias = Callable[[list[bytes]], Answer]
"""Executes a command of a script."""

_SANDBOX: Final = resources.files(__package__).joinpath("sandbox.lua").read_bytes()
_LIBRARIES: Final[Mapping[bytes, Library]] = {
    b"bit": bit.FUNCTIONS,
    b"cjson": cjson.FUNCTIONS,
    b"cmsgpack": cmsgpack.FUNCTIONS,
    b"patterns": patterns.FUNCTIONS,
    b"struct": structs.FUNCTIONS,
}
_WRONG_ARGUMENTS: Final = Problem("ERR wrong number or type of arguments")
_RANDOM_MAX: Final = 2**31 - 1


def run_script(
    source: bytes,
    keys: Sequence[bytes],
    arguments: Sequence[bytes],
    call: Call,
    value_max: int,
    *,
    seed: int = 0,
    only_compiles: bool = False,
    limits: ScriptLimits = ON_ONE_KEY,
) -> Answer:
    """Run a script; returns its result or error. A limit that it does not handle `is_limit`.

    Args:
        source: the script.
        keys: it gets them as `KEYS`.
        arguments: it gets them as `ARGV`.
        call: executes its commands.
        value_max: most bytes of a value.
        seed: of `math.random`.
        only_compiles: whether it is checked, and not run.
        limits: of this run.
    """
    try:
        from lupa import lua51  # noqa: PLC0415 - an extra
    except ImportError:
        return Problem("ERR scripts need the extra `lua` at this node: pip install lupa")
    memory_max = max(MEMORY_BYTES_MIN, MEMORY_VALUES * value_max)
    lua = lua51.LuaRuntime(
        encoding=None,
        attribute_filter=_nothing,
        register_eval=False,
        register_builtins=False,
        unpack_returned_tuples=True,
        max_memory=0,  # the sandbox sets it
    )
    bridge = Bridge(lua, lua51.lua_type, memory_max)
    host, name = _Host(bridge, call, seed, limits.calls), sha_of(source)
    too_large = Problem(f"OOM the script needs more than {memory_max} bytes", is_limit=True)
    if len(source) + sum(map(len, arguments)) > memory_max:
        return too_large

    try:
        most = (limits.steps, STEPS_AT_ONCE, limits.time_s, patterns.WORK_MAX, memory_max // 4)
        functions = host.call, bridge.limit_memory, host.limits_met.add
        run, bridge.null = lua.execute(_sandbox(), *functions, *most)
        lists = bridge.sequence(keys), bridge.sequence(arguments)
        bridge.allow(limits.time_s)
        outcome, result, line = run(source, *lists, only_compiles)
        if outcome == b"compile":
            return Problem(f"ERR Error compiling script (new function): {_words(result)}")
        bridge.allow(limits.time_s)
        bridge.begin()
        if outcome == b"done":
            answer = from_lua(bridge, result, host.protocol)
        elif result == b"not enough memory":  # Lua reports it in no other way
            return too_large
        else:
            answer = Problem(f"{_failure(bridge, result)} script: {name}, on @user_script:{line}.")
    except lua51.LuaMemoryError:
        return too_large
    except (lua51.LuaError, LibraryError) as error:
        first, *_ = str(error).splitlines() or ("",)  # without the stack
        answer = Problem(f"ERR {first} script: {name}", is_limit=type(error) is ScriptLimitError)
    finally:
        bridge.close()
        if host.fault is not None:
            raise host.fault
    if isinstance(answer, Problem) and any(each.decode() in answer for each in host.limits_met):
        return Problem(answer, is_limit=True)
    return answer


def sha_of(source: bytes) -> str:
    """The name of a script for EVALSHA."""
    return sha1(source, usedforsecurity=False).hexdigest()


@cache
def _sandbox() -> bytes:
    """The sandbox, compiled once: that takes longer than most scripts."""
    from lupa import lua51  # noqa: PLC0415 - an extra

    compiler = "return string.dump(assert(loadstring(..., '=sandbox')))"
    return bytes(lua51.LuaRuntime(encoding=None).execute(compiler.encode(), _SANDBOX))


class _Host:
    """The functions in Python that one run calls.

    Attributes:
        protocol: the version of RESP in which the script gets answers.
        fault: an exception that no function should have raised; a script cannot hide it.
    """

    def __init__(self, bridge: Bridge, call: Call, seed: int, calls_max: int) -> None:
        self._bridge: Final = bridge
        self._execute: Final = call
        self._calls = 0
        self._calls_max: Final = calls_max
        self._random = seed
        self.protocol = RESP2
        self.fault: Exception | None = None
        self.limits_met: Final = set[bytes]()
        """The errors that this run got for limits. In Lua they are strings, without fields."""

    def call(self, library: bytes, name: bytes, *arguments: Any) -> tuple[Any, ...]:
        """Call a function; returns True and its results, or False and its error."""
        bridge = self._bridge
        try:
            bridge.begin()
            if library in _LIBRARIES:
                results = _LIBRARIES[library][name.decode()](bridge, arguments)
            else:
                results = _OWN[name](self, arguments)
        except ArgumentError as error:
            return False, f"bad argument #{error.at + 1} to '{name.decode()}' ({error})".encode()
        except LibraryError as error:
            if isinstance(error, ScriptLimitError):
                self.limits_met.add(str(error).encode())
            return False, str(error).encode()
        except Exception as error:  # noqa: BLE001 - `run_script` raises it
            self.fault = error
            return False, b"internal error"
        return (True, *results) if len(results) <= RESULTS_MAX else (False, b"too many results")

    def _told(self, answer: Answer) -> list[Any]:
        if isinstance(answer, Problem) and answer.is_limit:
            self.limits_met.add(answer.encode())
        return [to_lua(self._bridge, answer, self.protocol)]

    def names(self, arguments: Sequence[Any]) -> list[bytes]:
        """The names of the functions of a library."""
        return [name.encode() for name in _LIBRARIES[arguments[0]]]

    def command(self, words: Sequence[Any]) -> list[Any]:
        """Execute a command of the script: `redis.call` and `redis.pcall`."""
        self._calls += 1
        if self._calls > self._calls_max:
            problem = f"a script has at most {self._calls_max} commands here"
        elif not words:
            problem = "Please specify at least one argument for this redis lib call"
        elif any(type(word) not in (bytes, int, float) for word in words):
            problem = "Lua redis lib command arguments must be strings or integers"
        else:
            texts = [word if type(word) is bytes else number_text(float(word)) for word in words]
            return self._told(self._execute(texts))
        return self._told(Problem(f"ERR {problem}", is_limit=self._calls > self._calls_max))

    def setresp(self, arguments: Sequence[Any]) -> list[Any]:
        """Choose the version of RESP for the answers of commands: `redis.setresp`."""
        if len(arguments) != 1:
            return self._told(Problem("ERR redis.setresp() requires one argument."))
        protocol = truncated(self._bridge.number(arguments, 0))
        if protocol not in (RESP2, RESP3):
            return self._told(Problem("ERR RESP version must be 2 or 3."))
        self.protocol = protocol
        return []

    def sha1hex(self, arguments: Sequence[Any]) -> list[Any]:
        """The SHA-1 of a text in hexadecimal: `redis.sha1hex`."""
        if len(arguments) != 1:
            return self._told(Problem("ERR wrong number of arguments"))
        is_text = type(arguments[0]) in (bytes, int, float)
        return [sha_of(self._bridge.text(arguments, 0) if is_text else b"").encode()]

    def error_reply(self, arguments: Sequence[Any]) -> list[Any]:
        """`redis.error_reply`: a single word is no code."""
        if [*map(type, arguments)] != [bytes]:
            return self._told(_WRONG_ARGUMENTS)
        text = _words(arguments[0]).removeprefix("-").strip("\r\n")
        return self._told(Problem(text if " " in text else f"ERR {text}"))

    def status_reply(self, arguments: Sequence[Any]) -> list[Any]:
        """Make a status reply from a text: `redis.status_reply`."""
        is_text = [*map(type, arguments)] == [bytes]
        return self._told(_words(arguments[0]) if is_text else _WRONG_ARGUMENTS)

    def random(self, arguments: Sequence[Any]) -> list[float]:
        """`math.random`, by `lrand48` of POSIX: a seed gives the same numbers as in Redis."""
        self._random = (self._random * 0x5DEECE66D + 0xB) % 2**48
        share = (self._random >> 17) % _RANDOM_MAX / _RANDOM_MAX
        if not arguments:
            return [share]
        if len(arguments) > 2:  # noqa: PLR2004 - the lowest and the highest
            raise LibraryError("wrong number of arguments")
        bounds = [truncated(self._bridge.number(arguments, at)) for at in range(len(arguments))]
        low, high = [1, *bounds][-2:]
        if low > high:
            raise ArgumentError(len(arguments) - 1, "interval is empty")
        return [float(floor(share * (high - low + 1)) + low)]

    def randomseed(self, arguments: Sequence[Any]) -> list[Any]:
        """`math.randomseed`, by `srand48`."""
        self._random = truncated(self._bridge.number(arguments, 0)) % 2**32 << 16 | 0x330E
        return []


_OWN: Final[Mapping[bytes, Callable[[_Host, Sequence[Any]], Sequence[Any]]]] = {
    b"call": _Host.command,
    b"error_reply": _Host.error_reply,
    b"names": _Host.names,
    b"random": _Host.random,
    b"randomseed": _Host.randomseed,
    b"setresp": _Host.setresp,
    b"sha1hex": _Host.sha1hex,
    b"status_reply": _Host.status_reply,
}


def _nothing(*_: Any) -> Any:
    """Refuse a script the attributes of Python objects."""
    raise AttributeError("scripts see nothing of Python")


def _failure(bridge: Bridge, raised: Any) -> str:
    """The error that a script has raised: any value, or a table such as those of `redis.call`."""
    kind = bridge.type_of(raised)
    if kind == "table":
        problem = fields_of(bridge, raised).get(b"err")
        return _words(problem) if isinstance(problem, bytes) else "ERR unknown error"
    if kind in ("string", "number"):
        return f"ERR {_words(bridge.text([raised], 0))}"
    return f"ERR {str(raised).lower() if kind == 'boolean' else kind}"


def _words(text: bytes) -> str:
    return text.decode(errors="surrogateescape")
