"""Makes keys for calls of functions, the same in every process and on every machine.

`report(7)`, `report(user=7)` and, if that is the default, `report(7, full=False)` are the same
call: `shop.views.report(7, False)`. An argument can be part of a key only if a text describes it
completely, in the same way in every process. Texts that contain a `hash` or an address in memory
differ from process to process. `descriptions` makes the texts.

Lambdas, nested functions and the wrappers of one function may share a name. Their keys differ by
their code and by the variables of the outer function that they use (`_suffix_of`). The keys of
callable objects differ by their attributes. A bound method or a `functools.partial` has the key of
its function, with the first arguments given.

A wrapper shows the signature of the function inside, but may add, drop or change arguments. Unless
it only passes them on (`wrappers`), each spelling of a call has a key of its own. That is the usual
key for a call that gives its arguments by position and spells out no default. For other spellings,
the key also says how they differ from that one, and `invalidate` deletes them all. A call that does
not fit the signature has a key of its arguments as they are given.
"""

import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from inspect import Parameter, Signature
from itertools import combinations
from types import BuiltinMethodType, ModuleType
from typing import Any, Final

from cluster.client.adapters.descriptions import (
    Doubts,
    TooEarly,
    check_state_is_visible,
    digest,
    mark_of_redefinition,
    only_caches,
    text_of,
    text_of_class,
    text_of_state,
    text_of_used,
)
from cluster.client.adapters.names import (
    is_identified_by_name,
    is_local_name,
    layers_of,
    layers_under_name,
    name_of,
    parts_of,
)
from cluster.client.adapters.wrappers import only_passes_on
from cluster.errors import InvalidKey

TEXT_CHARS_MAX: Final = 200
"""Longest text of the arguments in a key; a longer one is replaced by its digest."""
DEFAULTS_MAX: Final = 8
"""Arguments with their default value among which a call of a wrapper may spell out some. Each
doubles the keys that `invalidate` deletes.
"""

_POSITIONAL: Final = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)


class CallKeys:
    """Makes the keys of one function.

    Attributes:
        flaw: why no key can distinguish the function from others of its name; empty: keys can. If
            that depends on what is defined later, it is known from the first key on.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self.flaw = ""
        self._name = self._front = name_of(function)
        self._function, self._first, self._options = parts_of(function)
        self._is_suffix_known = False
        """Whether the part of the key that distinguishes the function from others is known."""
        self._wrapper: Signature | None = None
        """The own signature of the outermost wrapper that may tell spellings apart."""
        self._remaining_values: dict[int, tuple[Any, ...]] = {}
        """The values of the remaining parameters, by the number of arguments given by position."""
        try:
            self._signature = _signature_of(self._function)
        except ValueError:
            self._signature = inspect.signature(_any)
            self.flaw = "it does not say which arguments it takes"
            return
        self._wrapper = _signature_of_wrapper(self._function, self._signature)
        if not _has_global_name(self._function):  # such a name gets its value only afterwards
            self._find_suffix(may_wait=True)

    def key_of(self, /, *args: Any, **kwargs: Any) -> str:
        """Return the key of a call.

        Raises:
            InvalidKey: an argument has a type that no text describes completely.
            TypeError: the function does not take these arguments.
        """
        args, kwargs = self._completed(args, kwargs)
        if self._wrapper is None:
            return self._key(", ".join(self._texts_of(self._values_of(args, kwargs))))
        text, defaults, given = self._describe(args, kwargs)
        spelled_out = [name for name in defaults if name in given]
        if spelled_out and len(defaults) > DEFAULTS_MAX:
            raise InvalidKey(
                f"{self._name}: more than {DEFAULTS_MAX} arguments have their default value below "
                "another decorator: leave them all out, or give `key`"
            )
        named = max(0, self._count_positional(given) - len(args))
        return self._key(text + _text_of_spelling(named, spelled_out))

    def key_to_load(self, /, *args: Any, **kwargs: Any) -> str:
        """Return the key of a call like `key_of`, but only if its result may be read and stored."""
        with Doubts() as doubts:
            key = self.key_of(*args, **kwargs)
        if doubts:
            raise InvalidKey(f"{self._name}: an argument {doubts[0]}")
        return key

    def keys_to_delete(self, /, *args: Any, **kwargs: Any) -> list[str]:
        """Return the keys of a call in all its spellings, the usual one first."""
        if self._wrapper is None:
            return [self.key_of(*args, **kwargs)]
        text, defaults, given = self._describe(*self._completed(args, kwargs))
        return [self._key(text + each) for each in self._spellings(defaults, given)]

    def _key(self, text: str) -> str:
        if len(text) > TEXT_CHARS_MAX:
            text = digest(text)
        return f"{self._front}({text})"

    def _completed(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Return all arguments of a call; by position those that a wrapper takes either way."""
        if not self._is_suffix_known:
            self._find_suffix(may_wait=False)
        args, kwargs = self._first + args, self._options | kwargs
        if self._wrapper is None:
            return args, kwargs
        call = self._wrapper.bind(*args, **kwargs)
        return call.args, call.kwargs

    def _values_of(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Any, ...]:
        """Return the value of each parameter. Binding is slow, so its outcome is remembered."""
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
        """Describe a call of a wrapper.

        Returns:
            The text of its arguments, the parameters that have their default value, and those that
            it gives.
        """
        try:
            call = self._signature.bind(*args, **kwargs)
        except TypeError:  # only the wrapper knows what they mean
            return self._text_as_given(args, kwargs), [], set()
        given = set(call.arguments)
        call.apply_defaults()
        texts = dict(zip(call.arguments, self._texts_of(call.arguments.values()), strict=True))
        parameters = self._signature.parameters.values()
        defaults = [each.name for each in parameters if _is_default(each, texts[each.name])]
        return ", ".join(texts.values()), defaults, given

    def _count_positional(self, given: set[str]) -> int:
        """Return how many of these parameters a call can give by position."""
        for at, each in enumerate(self._signature.parameters.values()):
            if each.kind not in _POSITIONAL or each.name not in given:
                return at
        return len(self._signature.parameters)

    def _spellings(self, defaults: list[str], given: set[str]) -> Iterator[str]:
        """Yield the texts of all spellings of a call that may have a result."""
        most = len(defaults) if len(defaults) <= DEFAULTS_MAX else 0
        for count in range(most + 1):
            for spelled_out in combinations(defaults, count):
                leading = self._count_positional(given.difference(defaults).union(spelled_out))
                yield from (_text_of_spelling(named, spelled_out) for named in range(leading + 1))

    def _text_as_given(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        kinds = [each.kind for each in self._signature.parameters.values()]
        names = list(kwargs) if Parameter.VAR_KEYWORD in kinds else sorted(kwargs)
        by_position, by_name = self._texts_of([args, {name: kwargs[name] for name in names}])
        return f"*{by_position}, **{by_name}"

    def _texts_of(self, arguments: Iterable[Any]) -> list[str]:
        try:
            return list(map(text_of, arguments))
        except InvalidKey as error:
            raise InvalidKey(f"{self._name}: an argument {error}") from None
        except RecursionError:
            raise InvalidKey(
                f"{self._name}: an argument contains itself, or is nested too deeply: give `key`"
            ) from None

    def _find_suffix(self, *, may_wait: bool) -> None:
        """Determine what distinguishes the function from others of its name."""
        try:
            with Doubts() as doubts:
                self._front = self._name + _suffix_of(self._function)
        except InvalidKey as error:
            if may_wait and isinstance(error, TooEarly):
                return
            self.flaw = str(error)
        else:
            if doubts:
                self.flaw = f"an object that it uses {doubts[0]}"
        self._is_suffix_known = True


def _text_of_spelling(named: int, spelled_out: Sequence[str]) -> str:
    """Return how a call differs from the usual spelling; empty if it does not.

    Args:
        named: how many arguments it gives by name although it could give them by position.
        spelled_out: the parameters to which it gives their default value.
    """
    parts = [f"{named} by name", *spelled_out] if named else spelled_out
    return f"; {', '.join(parts)}" if parts else ""


def _is_default(parameter: Parameter, text: str) -> bool:
    """Whether the text of an argument is that of its default."""
    if parameter.default is Parameter.empty:
        return False
    try:
        with Doubts():
            return text_of(parameter.default) == text
    except InvalidKey:  # the argument has a text, so it is another value
        return False


def _signature_of_wrapper(function: Any, shown: Signature) -> Signature | None:
    """Return what the first wrapper takes that uses the arguments, unless it shows just that."""
    for wrapper in layers_of(function)[:-1]:
        if not only_caches(wrapper) and not only_passes_on(wrapper):
            own = _own_signature_of(wrapper)
            return None if _is_alike(own, shown) else own
    return None


def _own_signature_of(wrapper: Any) -> Signature:
    try:
        return _signature_of(wrapper, follow_wrapped=False)
    except ValueError:  # it is not written in Python
        return inspect.signature(_any)


def _is_alike(one: Signature, other: Signature) -> bool:
    """Whether two signatures have the same parameters, apart from their annotations."""
    first, second = (
        [(each.name, each.kind, id(each.default)) for each in signature.parameters.values()]
        for signature in (one, other)
    )
    return first == second


def _signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> Signature:
    """Return a signature without evaluating annotations, which may name classes defined later."""
    if sys.version_info >= (3, 14):
        import annotationlib  # noqa: PLC0415 - earlier releases of Python lack it

        return inspect.signature(
            function, follow_wrapped=follow_wrapped, annotation_format=annotationlib.Format.STRING
        )
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def _has_global_name(function: Any) -> bool:
    """Whether a function is named like one at the top level of a module or class."""
    if isinstance(function, BuiltinMethodType) or not hasattr(function, "__qualname__"):
        return False
    return not is_local_name(function.__qualname__)


def _suffix_of(function: Any) -> str:
    """Return what follows a function's name in keys, to tell it from others of that name.

    It is empty if the name suffices.

    Raises:
        InvalidKey: the function uses a value that no text describes completely.
    """
    if not hasattr(function, "__qualname__"):  # a callable object
        text_of_class(type(function))  # raises unless its name identifies it
        check_state_is_visible(type(function))
        state = object.__getstate__(function)
        return _digest_suffix(text_of_state(state)) if state else ""
    if inspect.ismethod(function):  # below a cache, so its object is none of the arguments
        return _digest_suffix(text_of(function.__self__)) + _suffix_of(function.__func__)
    if isinstance(function, BuiltinMethodType) and _is_of_object(function):
        return _digest_suffix(text_of(function.__self__))
    if isinstance(function, type):
        text_of_class(function)  # raises unless its name identifies it
        return ""
    if only_caches(function):
        return _suffix_of(function.__wrapped__)
    if is_identified_by_name(function):
        mark = _suffix_of_layer(function)
        return mark + mark_of_redefinition(function, mark)
    # A lambda, nested function or wrapper is known by its code and the variables that it uses.
    return _digest_suffix(text_of_used(function, []))


def _digest_suffix(description: str) -> str:
    return f"<{digest(description)}>"


def _suffix_of_layer(function: Any) -> str:
    """Distinguish the layers of one decorated function, of which several may be cached.

    The plain name goes to the first layer below `cached`, or else to the outermost one.
    """
    named = layers_under_name(function)
    if not any(layer is function for layer in named):
        return ""
    is_cached = [only_caches(layer) and hasattr(layer, "key_of") for layer in named]
    first = is_cached.index(True) if any(is_cached) else 0
    owner = next(layer for layer in named[first:] if not only_caches(layer))
    return "" if owner is function else f"<{len(layers_of(function))}>"


def _is_of_object(function: BuiltinMethodType) -> bool:
    """Whether a builtin is bound to an object, like `{}.get`, and not to a module or class."""
    return not isinstance(function.__self__, ModuleType | type | None)


def _any(*args: Any, **kwargs: Any) -> None:
    """Provides a signature for functions that have none."""
