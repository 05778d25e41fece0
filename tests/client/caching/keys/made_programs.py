"""Generates a module with cached functions and calls of them, from a seed.

Each function returns all that it can know of its call. So two calls may share a key only if they
have the same result. `main` prints both for each call, and needs no cluster.
"""

from random import Random

import attrs

HEAD = """
import collections, dataclasses, datetime, decimal, enum, functools, json, multiprocessing, sys
from cluster.client.caching import cached
from cluster.errors import InvalidKey

keep = cached(None, 60)

@dataclasses.dataclass
class Query:
    number: int

class Colour(enum.Enum):
    RED = 1

@dataclasses.dataclass(repr=False)
class Backlog(collections.deque):
    def __init__(self, items):
        super().__init__(items)

def made(field):
    return dataclasses.make_dataclass("Row", [field])

def shown(value):
    is_class = isinstance(value, type)
    return repr(list(value.__dataclass_fields__) if is_class else value)

def passing(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)
    return wrapper

def connected(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(0, *args, **kwargs)
    return wrapper

def checking(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args[1:], **kwargs)
    return wrapper

def converting(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*map(shown, args), **kwargs)
    return wrapper

def preferring(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **{"last": "preferred", **kwargs})
    return wrapper

def times(rate):
    def decorate(function):
        @functools.wraps(function)
        def wrapper(*args, **kwargs):
            return [rate, function(*args, **kwargs)]
        return wrapper
    return decorate

def observed(function, *args, **kwargs):
    result = repr(function.__wrapped__(*args, **kwargs))
    try:
        return function.key_of(*args, **kwargs), result
    except (InvalidKey, TypeError):
        return None, result
"""
TAIL = """
def main():
    if sys.argv[1:] == ["spawn"]:
        with multiprocessing.get_context("spawn").Pool(1) as pool:
            print(json.dumps(pool.apply(calls)))
    else:
        print(json.dumps(calls()))

if __name__ == "__main__":
    main()
"""

PLAIN = (
    "0", "1", "True", "1.0", "'1'", "None", "[1]", "(1,)", "{'a': 1, 'b': 2}", "{'b': 2, 'a': 1}",
    "decimal.Decimal(1)", "datetime.date(2030, 1, 1)", "'x' * 300",
)  # fmt: skip
OF_MODULE = ("Query(1)", "Query(2)", "Query", "Colour.RED")
MADE = ("made('name')", "made('salary')")
WITHOUT_TEXT = ("Backlog([1])", "Backlog([2])")
DEFAULTS = ("0", "1")
DECORATORS = ("", "passing", "times(2)", "connected", "preferring", "checking", "converting")
FUNCTIONS = 30
CALLS = 25


@attrs.frozen
class Call:
    """A generated call.

    Attributes:
        source: the expression that observes it.
        has_key: whether it has to be cached in a module.
    """

    source: str
    has_key: bool


def program_of(seed):
    """Return the source of a module, which lacks only a value for `PROGRAM`, and its calls."""
    rng = Random(seed)
    source = HEAD
    calls = []
    for number in range(FUNCTIONS):
        decorator = rng.choice(DECORATORS)
        form = rng.choice(["global", "global", "method", "nested", "wrapped twice"])
        names = ["a", "b", "c"][: rng.randint(1, 3)]
        defaults = {name: rng.choice(DEFAULTS) for name in names[rng.randint(1, 3) :]}
        defaults["last"] = rng.choice(DEFAULTS)
        definition, functions = _definition(f"f{number}", form, decorator, names, defaults)
        source += definition
        for _ in range(CALLS):
            values = _values(rng, names, defaults)
            written = _written(rng, names, values)
            if decorator == "checking":
                written = f"{rng.choice(DEFAULTS)}, {written}"
            has_key = not set(values.values()) & set(WITHOUT_TEXT)
            calls += [Call(f"observed({f}, {written})", has_key) for f in functions]
    listed = "".join(f"        {call.source},\n" for call in calls)
    return f"{source}\ndef calls():\n    return [\n{listed}    ]\n{TAIL}", calls


def _definition(name, form, decorator, names, defaults):
    """Return the source of one or two cached functions, and the expressions that lead to them."""
    taken = ["database"] * (decorator == "connected") + names
    parameters = [f"{each}={defaults[each]}" if each in defaults else each for each in taken]
    seen = ", ".join(f"shown({each})" for each in [*taken, "last"])
    outer = "outer" if form == "nested" else "None"
    lines = [f"@{decorator}"] if decorator else []
    lines.append(f"def {name}({', '.join(parameters)}, *, last={defaults['last']}):")
    lines.append(f"    return [PROGRAM, {name!r}, {outer}, {seen}]")
    indented = [f"    {line}" for line in ["@keep", *lines]]
    if form == "global":
        lines, functions = ["@keep", *lines], [name]
    elif form == "method":
        lines = [f"class Of_{name}:", "    @staticmethod", *indented]
        functions = [f"Of_{name}.{name}"]
    elif form == "nested":
        lines = [f"def make_{name}(outer):", *indented, f"    return {name}"]
        lines.append(f"{name}s = [make_{name}(outer) for outer in (1, 2)]")
        functions = [f"{name}s[0]", f"{name}s[1]"]
    else:
        lines.append(f"{name}s = [keep(times(rate)({name})) for rate in (1, 170)]")
        functions = [f"{name}s[0]", f"{name}s[1]"]
    return "\n".join(["", *lines, ""]), functions


def _values(rng, names, defaults):
    """Draw the arguments of a call. Most are from a few values, so that calls often nearly meet."""
    given = [name for name in [*names, "last"] if name not in defaults or rng.random() < 0.5]
    pools = rng.choices(
        [DEFAULTS, PLAIN, OF_MODULE, MADE + WITHOUT_TEXT], [12, 3, 1, 1], k=len(given)
    )
    return {name: rng.choice(pool) for name, pool in zip(given, pools, strict=True)}


def _written(rng, names, values):
    """Write the first arguments by position, and the others by name in any order."""
    leading = next((at for at, name in enumerate(names) if name not in values), len(names))
    by_position = names[: rng.randint(0, leading)]
    by_name = [f"{name}={value}" for name, value in values.items() if name not in by_position]
    rng.shuffle(by_name)
    return ", ".join([*(values[name] for name in by_position), *by_name])
