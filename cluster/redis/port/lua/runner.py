"""Runs one Lua script.

Each run has its own globals and libraries, and shares its Lua state with no other run at the time,
so scripts cannot disturb each other. A script sees the functions of Lua that only compute, the
libraries of Redis, and `redis.call`. Its memory is limited, and so is its work: instructions, calls
and converted values all count as steps.
"""

from collections.abc import Callable, Mapping, Sequence
from hashlib import sha1
from math import floor
from typing import Any, Final, TypeAlias

import attrs

from cluster.redis.core.commands.answers import (
    RESP2,
    RESP3,
    Answer,
    ErrorCause,
    Problem,
    number_text,
    without_negative_zero,
)
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.shebang import flags_of
from cluster.redis.core.refused_commands import RefusedCommand, refusal_of
from cluster.redis.core.versions import RedisVersion
from cluster.redis.port.lua import bit, cjson, cmsgpack, patterns, structs
from cluster.redis.port.lua.bridge import (
    RESULTS_MAX,
    ArgumentError,
    Bridge,
    Library,
    LibraryError,
    ScriptLimitError,
    ScriptLimits,
    TooDeepError,
    truncated,
)
from cluster.redis.port.lua.compiler import CompileError, bytecode_of_script
from cluster.redis.port.lua.replies import fields_of, from_lua, to_lua
from cluster.redis.port.lua.states import LuaState, give_back, take_state

ON_ONE_KEY: Final = ScriptLimits()
TICK_INSTRUCTIONS: Final = 1_000
TICK_STEPS: Final = 20
"""Instructions of Lua between two looks at the limits, and their work."""
START_STEPS: Final = 100
SOURCE_STEP_BYTES: Final = 256
"""The work of making a state, and the bytes of a source that count as a step in each run."""
MEMORY_VALUES: Final = 8
"""A run has memory for at least this many of the largest values."""
REFUSALS_MAX: Final = 16
"""Most distinct refusals of one run that are counted."""

Call: TypeAlias = Callable[[list[bytes]], Answer]
"""Executes a command of a script."""

_LIBRARIES: Final[Mapping[bytes, Library]] = {
    b"bit": bit.FUNCTIONS,
    b"cjson": cjson.FUNCTIONS,
    b"cmsgpack": cmsgpack.FUNCTIONS,
    b"patterns": patterns.FUNCTIONS,
    b"struct": structs.FUNCTIONS,
}
_WRONG_ARGUMENTS: Final = Problem("ERR wrong number or type of arguments")
_WORD_TYPES: Final = frozenset((bytes, int, float))
_EVAL: Final = (b"eval",)
_RANDOM_MAX: Final = 2**31 - 1
_RAND48_MULTIPLIER: Final = 0x5DEECE66D
_RAND48_INCREMENT: Final = 0xB
_RAND48_SEED_LOW_BITS: Final = 0x330E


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
    spend: Callable[[int], float] | None = None,
    version: RedisVersion = RedisVersion.ORDERED,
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
        spend: see `Bridge`. What it raises ends the run, as for `call`.
        version: it gets this as `redis.REDIS_VERSION`.
    """
    try:
        from lupa import lua51  # noqa: PLC0415 - an extra

        flags_of(source)  # only to check them
    except CommandError as error:
        return error.problem
    except ImportError:
        limits.on_no_lua()
        return Problem("ERR scripts need the extra `lua` at this node: pip install lupa")
    if limits.memory_bytes < MEMORY_VALUES * value_max:
        limits = attrs.evolve(limits, memory_bytes=MEMORY_VALUES * value_max)
    state = take_state()
    bridge = Bridge(state.lua, lua51.lua_type, limits, spend)
    host = _Host(bridge, call, seed, version)
    if len(source) + sum(map(len, arguments)) > limits.memory_bytes:
        return host.too_large

    is_reusable = False  # an error may leave the hook or the memory limit in place
    try:
        bridge.spend(START_STEPS + len(source) // SOURCE_STEP_BYTES)
        bytecode = bytecode_of_script(source)
        given = bytecode, keys, arguments
        answer = None if only_compiles else host.answer_of(source, *host.run(state, *given))
        is_reusable = True
    except CompileError as error:
        answer = Problem(f"ERR Error compiling script (new function): {error}")
    except lua51.LuaMemoryError:
        return host.too_large
    except (lua51.LuaError, LibraryError) as error:
        first, *_ = str(error).splitlines() or ("",)  # without the stack
        is_limit = type(error) is ScriptLimitError
        cause = limits.problem_for(first).cause if is_limit else ErrorCause.SCRIPT
        answer = Problem(f"ERR {first} script: {sha_of(source)}", is_limit=is_limit, cause=cause)
        host.note_if_too_deep(error)
    finally:
        bridge.close()
        if host.fault is not None:
            raise host.fault
    if is_reusable:
        give_back(state)
    for refusal, text in host.refusals.items():
        limits.on_refusal(refusal, text, sha_of(source))
    return host.as_error_of_script(answer) if isinstance(answer, Problem) else answer


def sha_of(source: bytes) -> str:
    """The name of a script for EVALSHA."""
    return sha1(source, usedforsecurity=False).hexdigest()


class _Host:
    """The functions in Python that one run calls.

    Attributes:
        protocol: the version of RESP in which the script gets answers.
        fault: an exception that is not meant for the script, and ends it.
        refusals: those that the run has met, each with its error. A script may hide them.
    """

    def __init__(self, bridge: Bridge, call: Call, seed: int, version: RedisVersion) -> None:
        self._version: Final = version
        self._bridge: Final = bridge
        self._execute: Final = call
        self._random = seed
        self.protocol = RESP2
        self.fault: BaseException | None = None
        self._limits_met: Final[dict[Problem, None]] = {}
        """The errors that this run got for limits. In Lua they are strings, without fields."""
        self.refusals: Final[dict[RefusedCommand, Problem]] = {}

    def _note(self, words: Sequence[bytes], problem: Problem) -> None:
        """Remember a command of the script that was refused, up to `REFUSALS_MAX` of them."""
        if len(self.refusals) < REFUSALS_MAX and (refusal := refusal_of(words, problem)):
            self.refusals.setdefault(refusal, problem)

    def note_limit(self, error: bytes) -> None:
        """Note that the script has met a limit of its own work or memory."""
        problem = self._bridge.limits.problem_for(error.decode())
        self._limits_met[problem] = None
        self._note(_EVAL, problem)

    def note_if_too_deep(self, error: Exception) -> None:
        """Note an error if it is the limit on tables within each other."""
        if isinstance(error, TooDeepError):
            self._note(_EVAL, Problem(error))

    def note_missing(self, arguments: Sequence[Any]) -> list[Any]:
        """Note that the script has asked for a function of Redis that the sandbox lacks."""
        self._note(_EVAL, Problem(f"scripts have no {_words(arguments[0])} here"))
        return []

    @property
    def too_large(self) -> Problem:
        """The error for too much memory."""
        limits = self._bridge.limits
        return Problem(f"OOM {limits.too_large}", is_limit=True, cause=limits.memory_cause)

    def run(
        self, state: LuaState, bytecode: bytes, keys: Sequence[bytes], arguments: Sequence[bytes]
    ) -> Any:
        """Set up the sandbox in a state, and run a script there; see `answer_of`."""
        bridge, limits = self._bridge, self._bridge.limits
        functions = self.call, self.call_with, self.tick, bridge.limit_memory, self.note_limit
        maxima = TICK_INSTRUCTIONS, patterns.WORK_MAX, limits.memory_bytes
        errors = limits.too_slow.encode(), limits.too_large.encode()
        version = self._version.value, self._version.number
        sandbox = state.sandbox(*functions, *maxima, *errors, *version)
        run, bridge.null, bridge.is_negative_zero = sandbox
        return run(state.lua.compile(bytecode), bridge.sequence(keys), bridge.sequence(arguments))

    def answer_of(self, source: bytes, is_done: bool, result: Any, line: int) -> Answer:
        """The answer for what the sandbox has returned."""
        self._bridge.begin()
        if is_done:
            return from_lua(self._bridge, result, self.protocol)
        if result == b"not enough memory":  # Lua reports it in no other way
            return self.too_large
        failure = _failure(self._bridge, result)
        return Problem(f"{failure} script: {sha_of(source)}, on @user_script:{line}.")

    def as_error_of_script(self, problem: Problem) -> Problem:
        """Return the error of the run, with the fields of those errors that it passes on."""
        given = *self._limits_met, *self.refusals.values()
        parts = [problem, *(each for each in given if each in problem)]
        causes = (each.cause for each in parts if each.cause is not ErrorCause.COMMAND)
        is_limit = any(each.is_limit for each in parts)
        return Problem(problem, is_limit=is_limit, cause=next(causes, ErrorCause.SCRIPT))

    def tick(self) -> bool:
        """Count instructions; returns whether the script may go on."""
        try:
            if self.fault is None:
                self._bridge.spend(TICK_STEPS)
        except ScriptLimitError:
            return False
        except BaseException as error:  # noqa: BLE001 - `run_script` raises it
            self.fault = error
        return self.fault is None

    def call_with(self, library: bytes, name: bytes, table: Any, count: int) -> tuple[Any, ...]:
        """As `call`, for arguments that keep -0, or are too many for the stack of Lua."""
        arguments = [self._bridge.signed(table[key], table, key) for key in range(1, count + 1)]
        return self.call(library, name, *arguments)

    def call(self, library: bytes, name: bytes, *arguments: Any) -> tuple[Any, ...]:
        """Call a function; returns True and its results, or False and its error."""
        bridge = self._bridge
        if self.fault is not None:
            return False, b"internal error"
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
                self.note_limit(str(error).encode())
            self.note_if_too_deep(error)
            return False, str(error).encode()
        except BaseException as error:  # noqa: BLE001 - `run_script` raises it
            self.fault = error
            return False, b"internal error"
        return (True, *results) if len(results) <= RESULTS_MAX else (False, b"too many results")

    def _told(self, answer: Answer) -> list[Any]:
        """Return an answer as the results of a Lua call, and remember the error of a limit."""
        if isinstance(answer, Problem) and answer.is_limit:
            self._limits_met[answer] = None
        return [to_lua(self._bridge, answer, self.protocol)]

    def names(self, arguments: Sequence[Any]) -> list[bytes]:
        """The names of the functions of a library."""
        return [name.encode() for name in _LIBRARIES[arguments[0]]]

    def command(self, words: Sequence[Any]) -> list[Any]:
        """Execute a command of the script: `redis.call` and `redis.pcall`."""
        if not words:
            problem = "Please specify at least one argument for this redis lib call"
        elif not _WORD_TYPES.issuperset(map(type, words)):
            problem = "Lua redis lib command arguments must be strings or integers"
        else:
            texts = [
                word if type(word) is bytes else number_text(without_negative_zero(word))
                for word in words
            ]
            answer = self._execute(texts)
            if isinstance(answer, Problem):
                self._note(texts, answer)
            return self._told(answer)
        return self._told(Problem(f"ERR {problem}"))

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
        """`redis.error_reply`: a text of a single word gets the code ERR."""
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
        self._random = (self._random * _RAND48_MULTIPLIER + _RAND48_INCREMENT) % 2**48
        high_31_bits = self._random >> 17
        share = high_31_bits % _RANDOM_MAX / _RANDOM_MAX
        if not arguments:
            return [share]
        if len(arguments) > 2:  # noqa: PLR2004 - the lowest and the highest
            raise LibraryError("wrong number of arguments")
        bounds = [truncated(self._bridge.number(arguments, at)) for at in range(len(arguments))]
        low = bounds[0] if len(bounds) > 1 else 1
        high = bounds[-1]
        if low > high:
            raise ArgumentError(len(arguments) - 1, "interval is empty")
        return [float(floor(share * (high - low + 1)) + low)]

    def randomseed(self, arguments: Sequence[Any]) -> list[Any]:
        """`math.randomseed`, by `srand48`."""
        seed = truncated(self._bridge.number(arguments, 0)) % 2**32
        self._random = seed << 16 | _RAND48_SEED_LOW_BITS
        return []


_OWN: Final[Mapping[bytes, Callable[[_Host, Sequence[Any]], Sequence[Any]]]] = {
    b"call": _Host.command,
    b"error_reply": _Host.error_reply,
    b"missing": _Host.note_missing,
    b"names": _Host.names,
    b"random": _Host.random,
    b"randomseed": _Host.randomseed,
    b"setresp": _Host.setresp,
    b"sha1hex": _Host.sha1hex,
    b"status_reply": _Host.status_reply,
}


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
