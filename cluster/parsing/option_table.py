"""Options declared once, as fields of an attrs class; read from flags, environment and TOML.

A field made by `option(...)` gives the option's name, type, default and help text. Everything else
is derived from that one table: the flags and help of argparse, the environment variables
`HYPERCACHE_<OPTION>`, the keys of the TOML file. Precedence: flag, environment, TOML, default. A
bad value raises `ConfigError` with one line that names the place and the option.
`config.file` reads TOML files; `config.structuring` combines all sources of a node's
options.

The options themselves, and rules about several of them, are in `config` and `cli`.
"""

import argparse
import functools
import importlib.metadata
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NoReturn, TypeAlias

import attrs

from cluster.errors import ConfigError
from cluster.parsing.values import between, duration_ms, duration_s, size_bytes, truth, whole

ENVIRONMENT_PREFIX: Final = "HYPERCACHE_"
DISTRIBUTION: Final = "hypercache-cluster"
_OF_SECRET: Final = re.compile(r"(: -\S*(?:pass|pw|secret|token|key|cred|auth)\S*) .*", re.DOTALL)
_METADATA_KEY: Final = "hypercache option"

Written: TypeAlias = tuple[Sequence[Any], str]
"""The texts or TOML values that were written for an option, and where, as text for people."""


@attrs.frozen(kw_only=True)
class Option:
    """One option: how it is written, parsed and explained.

    `default` is written like a value, so that it is parsed by the same rules and `--help` can show
    it. None means that the option is unset by default: `unset` describes the effect in words, and
    `empty` is the value in the object. `parse` turns one text into the value or raises
    `ValueError`. A repeatable option is a tuple of such values. A switch takes no value on the
    command line: the flag means `true`.

    An empty environment variable counts as unset, as templates leave it. It is refused if the
    option `protects` a node or its data: without the option, anyone might have access, or the data
    might be lost.
    """

    name: str
    parse: Callable[[str], Any]
    metavar: str
    help: str
    default: str | None = None
    unset: str = "unset"
    empty: Any = None
    repeatable: bool = False
    switch: bool = False
    protects: bool = False
    is_secret: bool = False
    field: str = ""

    @property
    def flag(self) -> str:
        """The flag on the command line, such as `--node-id`."""
        return f"--{self.name}"

    @property
    def variable(self) -> str:
        """The environment variable, such as `HYPERCACHE_NODE_ID`."""
        return ENVIRONMENT_PREFIX + self.key.upper()

    @property
    def key(self) -> str:
        """The key in a TOML file, such as `node_id`."""
        return self.name.replace("-", "_")

    def value(self, written: Sequence[Any], place: str) -> Any:
        """Parse the texts or TOML values that were written for the option.

        Raises:
            ConfigError: one line with the place and the reason.
        """
        if len(written) != 1 and not self.repeatable:
            raise ConfigError(f"{place}: takes one value, not {len(written)}")
        texts: list[str] = []
        try:
            texts += [unquoted(self._text(each)) for each in written]
            if not self.repeatable:
                return self.parse(texts[0])
            return tuple(self.parse(each) for each in re.split(r"[,\s]+", ",".join(texts)) if each)
        except ValueError as error:
            why = str(error)
            if self.protects and any(texts):  # it may be a password that was written here
                why = why.replace(f"{texts[0]!r:.80}", "this value")
            raise ConfigError(f"{place}: {why}") from None

    def _text(self, value: Any) -> str:
        """Convert a TOML value to text, if it has only one meaning for this option."""
        if isinstance(value, float) and value.is_integer():
            return str(int(value))
        if isinstance(value, bool):
            fits = self.switch or (not value and self.meaning("off") is None)
        else:
            fits = isinstance(value, str | int | float)
        if fits:
            return str(value)
        kinds = {dict: "a table", list: "a list", bool: str(value).lower()}
        raise ValueError(f"takes text or a number, not {kinds.get(type(value), 'a date')}")

    def meaning(self, text: str) -> Any:
        """Parse a text. Returns the error if that fails."""
        try:
            return self.parse(text)
        except ValueError as error:
            return error

    def default_value(self) -> Any:
        """Return the value of the option if no source sets it."""
        return self.empty if self.default is None else self.value([self.default], self.flag)


def option(
    name: str,
    parse: Callable[[str], Any],
    metavar: str,
    default: str | None,
    help: str,  # noqa: A002 - the word that argparse and people use
    *,
    derived: Callable[[Any], Any] | None = None,
    **more: Any,
) -> Any:
    """Make a field of an options class; see `Option`. Names are unique within a class.

    `derived` returns the default, given the object with its earlier fields.
    """
    made = Option(name=name, parse=parse, metavar=metavar, default=default, help=help, **more)
    return attrs.field(
        kw_only=True,
        default=attrs.Factory(derived or (lambda _: made.default_value()), takes_self=True),
        metadata={_METADATA_KEY: made},
        repr=not made.is_secret,
    )


def switch(name: str, help: str) -> Any:  # noqa: A002 - as above
    """Make a field of an options class that is false unless its flag is given."""
    return option(name, truth, "", "false", help, switch=True)


def _ranged[N: (int, float)](parse: Callable[[str], N], metavar: str) -> Callable[..., Any]:
    """Return a function that makes options for one kind of quantity with bounds.

    The bounds are written like the value.
    """

    def make_option(name: str, low: str, high: str, *args: Any, **kwargs: Any) -> Any:
        return option(name, between(parse, low, high), metavar, *args, **kwargs)

    return make_option


seconds: Final = _ranged(duration_s, "DURATION")
milliseconds: Final = _ranged(duration_ms, "DURATION")
size: Final = _ranged(size_bytes, "SIZE")
count: Final = _ranged(whole, "N")


def options_of(kind: type) -> tuple[Option, ...]:
    """Return the option table of a class, in the order of its fields."""
    return tuple(
        attrs.evolve(field.metadata[_METADATA_KEY], field=field.name)
        for field in attrs.fields(kind)
        if _METADATA_KEY in field.metadata
    )


def groups_of(kind: type) -> dict[str, type]:
    """Return the bases of an options class by their `TITLE`, in the order of their fields."""
    return {vars(base)["TITLE"]: base for base in reversed(kind.__bases__)}


class LineParser(argparse.ArgumentParser):
    """An argparse parser whose errors are one `ConfigError` line instead of a page of usage."""

    def __init__(self, **arguments: Any) -> None:
        super().__init__(
            allow_abbrev=False,
            formatter_class=argparse.RawDescriptionHelpFormatter,
            **arguments,
        )

    def error(self, message: str) -> NoReturn:
        """Refuse the command line."""
        message = message.removeprefix("argument ")
        if alone := re.fullmatch(r"(\S+): ignored explicit argument .*", message):
            message = f"{alone[1]}: takes no value; write it alone, or leave it out"
        # The value of an unknown option may be a secret.
        message = re.sub(r"(unrecognized arguments: -[^\s=]+)=.*", r"\1", message, flags=re.DOTALL)
        message = _OF_SECRET.sub(r"\1", message)
        unknown = re.search(r"unrecognized arguments: -*([^\s=]+)", message)
        near = similar(unknown[1], self._option_string_actions) if unknown else ""
        raise ConfigError(f"{message}{near} (try {self.prog} --help)")


def add_options(parser: argparse._ActionsContainer, options: Iterable[Option]) -> None:
    """Give a parser or its group one flag per option. `Option.value` parses the texts later."""
    for each in options:
        if each.switch:
            details: dict[str, Any] = {"action": "store_const", "const": ["true"]}
            help_text = each.help
        else:
            details = {"action": "append", "metavar": each.metavar}
            default = each.unset if each.default is None else (each.default or '""')
            help_text = f"{each.help} (default: {default})"
        parser.add_argument(
            each.flag,
            dest=each.field,
            # No default: so a flag before a subcommand is not overwritten by the subcommand's
            # default.
            default=argparse.SUPPRESS,
            help=help_text.replace("%", "%%"),
            **details,
        )


def written(
    options: Iterable[Option], flags: Mapping[str, Any], environment: Mapping[str, str]
) -> dict[str, Written]:
    """Return what flags or, without a flag, environment variables set, by TOML key.

    Flags are texts by field name, as argparse collects them after `add_options`.
    """
    found: dict[str, Written] = {}
    for each in options:
        if (given := flags.get(each.field)) is not None:
            found[each.key] = given, each.flag
        elif each.variable in environment and not _is_blank(each, environment[each.variable]):
            found[each.key] = [environment[each.variable]], each.variable
    return found


def resolve[C](kind: type[C], flags: Mapping[str, Any], environment: Mapping[str, str]) -> C:
    """Return the options of a client command; see `written`.

    Raises:
        ConfigError: one line that names the option and the place.
    """
    options = {each.key: each for each in options_of(kind)}
    given = written(options.values(), flags, environment)
    fields = {}
    for key, (values, place) in given.items():
        fields[options[key].field] = options[key].value(values, place)
    return kind(**fields)


def similar(written: str, names: Iterable[str]) -> str:
    """Return the name that was probably meant, as the end of a message; empty if there is none."""
    import difflib  # noqa: PLC0415 - for those who mistype

    by_word = {_word(name): name for name in names}
    near = difflib.get_close_matches(_word(written), by_word, n=1, cutoff=0.75)
    return f"; is it {by_word[near[0]]}?" if near else ""


def _word(name: str) -> str:
    return name.removeprefix(ENVIRONMENT_PREFIX).lower().replace("-", "").replace("_", "")


def unknown_variables(known: Iterable[Option], environment: Mapping[str, str]) -> list[str]:
    """Return the variables that have the prefix of this project but no known option, sorted."""
    names = {each.variable for each in known}
    return sorted(
        name for name in environment if name.startswith(ENVIRONMENT_PREFIX) and name not in names
    )


@functools.cache
def release() -> str:
    """Return the version of the installed distribution; `unknown` when running from plain files."""
    try:
        return importlib.metadata.version(DISTRIBUTION)
    except importlib.metadata.PackageNotFoundError:
        return "unknown"


def unquoted(text: str) -> str:
    """Remove blanks and quotes around a text.

    A shell removes the quotes, but a file of variables keeps them.
    """
    text = text.strip()
    if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'":
        return text[1:-1]
    return text


def _is_blank(each: Option, text: str) -> bool:
    """Whether a variable is empty and counts as unset; see `Option`."""
    is_empty = not unquoted(text) and not each.repeatable and not each.protects
    return is_empty and isinstance(each.meaning(""), ValueError)
