"""Builds keys for function calls: exact ones for reading, and coarse ones for invalidating.

Two invariants hold:

* Calls share a *result key* only if the function cannot tell them apart.
* `keys_to_delete` includes the result key or the *group key* of every call with equal arguments. A
  result in a group is used only while the group key exists (`methods.loading.groups`).

`report(7)` and `report(user=7)` are stored under `shop.report(7)`. They need no group, since any
equal call can compute that key. `report(7.0)` is stored under `shop.report(7.0)`, in the group of
`shop.report(7)`. Calls to a closure or script function with that name join the same group, under
keys with a suffix.

A decorator may add, drop or change arguments. Unless it merely forwards them (`wrappers`), each
spelling of a call has its own result key, and the group depends only on the values. Calls that do
not fit the function's parameters form one group, which every invalidation deletes. An invalidation
that does not fit them is refused, since it looks the same as one with a missing argument.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from inspect import Parameter, unwrap
from itertools import combinations, product
from typing import Any, Final

from cluster.client.caching.keys.definitions import digest
from cluster.client.caching.keys.descriptions import Details, text_of
from cluster.client.caching.keys.equality import canonical_text
from cluster.client.caching.keys.escapes import with_stable_escapes
from cluster.client.caching.keys.identity import FunctionIdentity
from cluster.client.caching.keys.names import filled, is_bound, parts_of, variable_of
from cluster.client.caching.keys.receivers import receiver_classes_of
from cluster.client.caching.keys.signatures import (
    Arguments,
    IgnoredParameters,
    positional_names,
    signature_behind,
    signature_of,
    signature_of_wrapper,
    without,
)
from cluster.client.caching.keys.wrappers import functions_inside, hidden_functions_of
from cluster.errors import InvalidKey

TEXT_CHARS_MAX: Final = 200
"""The maximum length of the arguments in a key. Longer text is replaced by its digest."""
FLAGS_MAX: Final = 3
"""Of the arguments equal to 0 or 1, the first `FLAGS_MAX` may be booleans in a call without a
group. Each doubles the number of keys that `invalidate` deletes.
"""
NEWER_DEFAULTS_MAX: Final = 3
"""Each of the first `_newer_defaults` doubles the groups that `invalidate` deletes. A call that
spells out a further one joins the group `_UNMATCHED` instead.
"""

_FLAGS: Final = {"0": ("0", "False"), "1": ("1", "True")}
_UNMATCHED: Final = ["*"]
"""Names the group of the calls that do not fit the parameters. No argument has this text."""


class UnknownDefault(InvalidKey):
    """A default value cannot be part of a key. It may be a framework's placeholder."""


class CallKeys:
    """Builds the keys for one function. `name` and `ignore` are the arguments of `cached`.

    Methods raise `InvalidKey` if an argument cannot be part of a key, and `TypeError` if the
    function does not take the arguments.
    """

    def __init__(
        self, function: Callable[..., Any], name: str | None = None, ignore: Collection[str] = ()
    ) -> None:
        self.identity: Final = FunctionIdentity(function, name)
        self._is_named = name is not None
        inner, self._first, self._options = parts_of(function)
        shown = signature_of(inner)
        self._wrapper = signature_of_wrapper(inner, shown)
        if name:  # an explicit name also identifies a bound method's instance
            names = enumerate(positional_names(shown))
            ignore = [*ignore, *(each for at, each in names if is_bound(self._first, at))]
        self._ignored = IgnoredParameters(ignore, inner) if ignore else None
        self._tail = f"; without {', '.join(sorted(ignore))}" if ignore and not name else ""
        hides_receiver = self._ignored is not None and self._ignored.covers(0)
        self.classes: Final = receiver_classes_of(function, name) if hides_receiver else None
        self._signature = without(shown, ignore)
        self._positional = positional_names(self._signature)
        is_opaque = self._wrapper is not None or hidden_functions_of(unwrap(inner))
        self._defaults = _texts_of_defaults(inner) if is_opaque else None
        """The defaults' canonical texts, or None if arguments can be mapped to parameters."""
        self._newer_defaults = _newer_defaults(inner) if is_opaque else []
        if self._defaults:
            self._defaults.difference_update(self._newer_defaults)
        behind = signature_behind(inner, self._wrapper) if is_opaque else shown
        self._behind = None if behind is None else without(behind, ignore)
        self._remaining_values: dict[int, tuple[Any, ...]] = {}
        """Defaults for the remaining parameters, by the number of positional arguments."""

    def key_of(self, /, *args: Any, **kwargs: Any) -> str:
        """Return a call's result key, ignoring any filled `cached_property` values."""
        key, _, _ = self._result_key(*self._call_and_suffix(args, kwargs))
        return key

    def keys_to_load(self, /, *args: Any, **kwargs: Any) -> tuple[str, str | None]:
        """Return the result key of a call, and its group key if it needs one."""
        self.identity.freeze()
        call, class_suffix = self._call_and_suffix(args, kwargs)
        key, values, details = self._result_key(call, class_suffix)
        if self.identity.flaw:
            raise InvalidKey(self.identity.flaw)
        try:
            key += details.memo_suffix()
        except InvalidKey as error:
            raise InvalidKey(
                f"a cached_property of an argument {error}. Use cached(..., name=..., key=...)"
            ) from None
        texts = self._canonical_texts(call, values)
        if key in self._ungrouped_keys(self.identity.name, texts):
            return key, None
        is_matched = self._behind is not None and not self._mismatch(*call)
        if any(each in texts for each in self._newer_defaults[NEWER_DEFAULTS_MAX:]):
            is_matched = False
        return key, group_key(self.identity.group_name, texts if is_matched else _UNMATCHED)

    def keys_to_delete(self, /, *args: Any, **kwargs: Any) -> list[str]:
        """Return the keys that invalidate a call and all equal ones.

        Ignored arguments may be omitted. If it is unclear whether they were, both readings are
        used.
        """
        keys, errors = [], []
        others = self._ignored.readings_of(self._first, args) if self._ignored else ()
        for reading in (args, *others):
            try:
                keys += self._keys_to_delete(self._kept(*self._completed(reading, kwargs)))
            except UnknownDefault:
                raise
            except (TypeError, InvalidKey) as error:
                errors.append(error)
        if not keys:
            raise errors[0]
        return list(dict.fromkeys(keys))

    def _keys_to_delete(self, call: Arguments) -> list[str]:
        if mismatch := self._mismatch(*call):
            raise TypeError(
                f"{self.identity.group_name}.invalidate: {mismatch}. If a decorator supplies or "
                "consumes arguments, use cached(..., name=..., key=...)"
            )
        key, values, _ = self._result_key(call)
        texts = self._canonical_texts(call, values)
        keys = [key]
        for name in self.identity.aliases:
            keys += [group_key(name, texts), *self._ungrouped_keys(name, texts)]
            if self._defaults is not None:
                keys.append(group_key(name, _UNMATCHED))
                keys += [group_key(name, each) for each in self._with_newer_defaults(texts)]
        return keys

    def _with_newer_defaults(self, texts: list[str]) -> Iterator[list[str]]:
        """Yield the texts of a call for each choice of the newer defaults that it spells out."""
        others = set(texts).difference(self._newer_defaults)
        for count in range(NEWER_DEFAULTS_MAX + 1):
            for spelled_out in combinations(self._newer_defaults[:NEWER_DEFAULTS_MAX], count):
                yield sorted(others.union(spelled_out))

    def _mismatch(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """Return why a call does not fit the parameters behind a decorator, or "" if it may."""
        if self._defaults is None or self._behind is None:
            return ""
        own = self._wrapper.parameters.keys() - self._behind.parameters if self._wrapper else ()
        try:
            self._behind.bind(*args, **{name: kwargs[name] for name in kwargs if name not in own})
        except TypeError as error:
            return str(error)
        return ""

    def _key(self, name: str, text: str) -> str:
        text += self._tail
        return f"{name}({digest(text) if len(text) > TEXT_CHARS_MAX else text})"

    def _result_key(
        self, call: Arguments, class_suffix: str = ""
    ) -> tuple[str, tuple[Any, ...], Details]:
        """Return the key, the parameter values if known, and the `Details` that the key omits."""
        name = self.identity.name + self.identity.suffix() + class_suffix
        values = self._values_of(*call) if self._wrapper is None else ()
        with Details() as details:
            if self._wrapper is None:
                text = ", ".join(
                    map(_text_of_argument, self._signature.parameters.values(), values)
                )
            else:
                text, defaults, given = self._describe(*call)
                named = max(0, self._count_positional(given) - len(call[0]))
                text += _text_of_spelling(named, [each for each in defaults if each in given])
        suffix = "" if self._is_named else details.script_suffix()
        return self._key(name, text) + suffix, values, details

    def _canonical_texts(self, call: Arguments, values: Iterable[Any]) -> list[str]:
        """Return the argument texts that are the same for all equal calls."""
        args, kwargs = call
        try:
            if self._defaults is None:
                return list(map(canonical_text, values))
            return sorted(set(map(_unquoted_text, (*args, *kwargs.values()))) - self._defaults)
        except RecursionError:
            raise InvalidKey(
                "an argument is nested too deeply. Use cached(..., name=..., key=...)"
            ) from None

    def _ungrouped_keys(self, name: str, texts: list[str]) -> Iterator[str]:
        """Yield the result keys that follow from the canonical texts of a call."""
        if self._defaults is None:
            flags = [at for at, text in enumerate(texts) if text in _FLAGS][:FLAGS_MAX]
            choices = [_FLAGS[text] if at in flags else [text] for at, text in enumerate(texts)]
            yield from (self._key(name, ", ".join(each)) for each in product(*choices))

    def _call_and_suffix(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[Arguments, str]:
        """Return the non-ignored arguments of a call, and the key suffix for its class."""
        call = self._completed(args, kwargs)
        if self._ignored:
            self._ignored.check_positions(*call)
        return self._kept(*call), self.classes.suffix(*call) if self.classes else ""

    def _completed(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Arguments:
        """Return all arguments, made positional where the wrapper allows it."""
        args, kwargs = filled(self._first, args) if self._first else args, self._options | kwargs
        if self._wrapper is None:
            return args, kwargs
        bind = self._wrapper.bind_partial if self._ignored else self._wrapper.bind
        call = bind(*args, **kwargs)
        return call.args, call.kwargs

    def _kept(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Arguments:
        return self._ignored.remove(args, kwargs) if self._ignored else (args, kwargs)

    def _values_of(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Any, ...]:
        """Return the value of each parameter. Binding is slow, so its result is cached."""
        if not kwargs and len(args) in self._remaining_values:
            return args + self._remaining_values[len(args)]
        call = self._signature.bind(*args, **kwargs)
        is_remembered = not kwargs and len(args) == self._count_positional(set(call.arguments))
        call.apply_defaults()
        values = tuple(call.arguments.values())
        if is_remembered:
            self._remaining_values[len(args)] = values[len(args) :]
        return values

    def _describe(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[str, list[str], set[str]]:
        """Describe a call to a wrapper.

        Returns:
            The text of the arguments, the parameters that have their default value, and the
            parameters that were passed explicitly.
        """
        try:
            call = self._signature.bind(*args, **kwargs)
        except TypeError:  # only the wrapper can interpret these arguments
            return self._text_as_given(args, kwargs), [], set()
        given = set(call.arguments)
        call.apply_defaults()
        parameters = self._signature.parameters.values()
        texts = {
            each.name: _text_of_argument(each, call.arguments[each.name]) for each in parameters
        }
        defaults = [each.name for each in parameters if _is_default(each, texts[each.name])]
        return ", ".join(texts.values()), defaults, given

    def _count_positional(self, given: set[str]) -> int:
        """Return how many of these parameters could be passed positionally."""
        missing = (at for at, name in enumerate(self._positional) if name not in given)
        return next(missing, len(self._positional))

    def _text_as_given(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        kinds = [each.kind for each in self._signature.parameters.values()]
        names = list(kwargs) if Parameter.VAR_KEYWORD in kinds else sorted(kwargs)
        by_name = {name: kwargs[name] for name in names}
        return f"*{_text_of_argument(None, args)}, **{_text_of_argument(None, by_name)}"


def group_key(name: str, texts: list[str]) -> str:
    """Return the key of the group of calls with these canonical texts."""
    return f"{name}({digest(with_stable_escapes(str(texts)))}):group"


def _text_of_argument(parameter: Parameter | None, value: Any) -> str:
    """Return an argument's key text, or raise `InvalidKey` with advice."""
    is_default = parameter is not None and value is parameter.default
    try:
        # FastAPI placeholders such as `Depends()` need this check, since `text_of` accepts them.
        if not is_default or type(value).__module__ != "fastapi.params":
            return _text_of_default(value) if is_default else text_of(value)
        why = "is a placeholder of FastAPI"
    except InvalidKey as error:
        why = str(error)
    except RecursionError:
        why = "contains itself, or is nested too deeply"
    if parameter is None or parameter.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD):
        raise InvalidKey(f"an argument {why}. Use cached(..., name=..., key=...)")
    name = parameter.name
    if is_default:
        raise UnknownDefault(
            f"the default of {name!r} {why}. Pass a value, or use cached(..., name=..., key=...)"
        )
    raise InvalidKey(
        f'the argument {name!r} {why}. Use cached(..., ignore=("{name}",)) if the result '
        "does not depend on it, or else cached(..., name=..., key=...)"
    )


def _text_of_default(value: Any) -> str:
    """Return the text of a parameter's default. That role identifies even a local sentinel."""
    is_local = type(value) is sentinel and not variable_of(value)
    return f"default{{{value.__name__!r}}}" if is_local else text_of(value)


def _unquoted_text(value: Any) -> str:
    """Return a canonical text in which "7" equals 7, as decorators may convert URL parameters."""
    return canonical_text(value).strip("'")


def _texts_of_defaults(
    function: Any, describe: Callable[[Any], str] = _text_of_default
) -> set[str]:
    """Return the canonical texts of all defaults of a function and its decorators."""
    texts = set()
    for layer in functions_inside(function):
        for parameter in signature_of(layer, follow_wrapped=False).parameters.values():
            with suppress(InvalidKey, RecursionError):  # no cached call can pass such a default
                describe(parameter.default)
                texts.add(_unquoted_text(parameter.default))
    return texts


def _newer_defaults(function: Any) -> list[str]:
    """Return the canonical texts of the defaults that release 0.10.0 could not describe.

    They stay in group keys, because that release keeps an equal argument there: `{}`, for example,
    if the default is `frozendict()`.
    """
    with Details(refuses_newer_types=True):
        older = _texts_of_defaults(function, text_of)
    return sorted(_texts_of_defaults(function) - older)


def _text_of_spelling(named: int, spelled_out: Sequence[str]) -> str:
    """Return how a call differs from the usual spelling, or "" if it does not.

    Args:
        named: the number of keyword arguments that could have been positional.
        spelled_out: the parameters that were explicitly passed their default value.
    """
    parts = [f"{named} by name", *spelled_out] if named else spelled_out
    return f"; {', '.join(parts)}" if parts else ""


def _is_default(parameter: Parameter, text: str) -> bool:
    """Return whether an argument's text equals that of the parameter's default."""
    if parameter.default is Parameter.empty:
        return False
    try:
        with Details():
            return _text_of_default(parameter.default) == text
    except InvalidKey:  # the argument has a text, so it cannot be the default
        return False
