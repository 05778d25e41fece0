"""Adds the class to the keys of a method whose `self` or `cls` is hidden by `ignore` or `key`.

Calls on different classes never share a key. If `Users` inherits `get` from `Table`, then
`Table().get(7)` is stored under `app.Table.get(7; without self)`, and `Users().get(7)` under a key
with a suffix for `Users`. Such results are in the group of the plain key (`call_keys`), so one
invalidation reaches all classes, even those that the invalidating process has not imported.
"""

import inspect
from collections import Counter
from typing import Any, Final

from cluster.client.caching.keys.cached_methods import may_be_method, owner_name, receiver_of
from cluster.client.caching.keys.definitions import digest
from cluster.client.caching.keys.descriptions import Details, text_of_class
from cluster.client.caching.keys.names import (
    is_bound,
    is_class_identified_by_name,
    name_of,
    parts_of,
)
from cluster.client.caching.keys.wrappers import functions_inside
from cluster.errors import InvalidKey

_definitions: Final = Counter[str]()
"""The number of methods with each name. If there are several, none of them gets the plain keys."""


class ReceiverClasses:
    """The classes on which one cached method is called.

    Attributes:
        owner: the class whose body holds the method, or None if another decorator hides that.
    """

    def __init__(self, method: Any, name: str | None, *, is_bound: bool) -> None:
        self.owner: type | None = None
        self._method: Final = method
        self._is_named: Final = name is not None
        self._name: Final = name or name_of(method)
        self._definer: Final = (method.__module__, owner_name(method))
        _definitions[self._name] += not is_bound

    def __getstate__(self) -> tuple[dict[str, Any], int]:
        return vars(self), _definitions[self._name]

    def __setstate__(self, state: tuple[dict[str, Any], int]) -> None:
        """Adopt the sender's count, since this process may get only one of the methods."""
        attributes, count = state
        vars(self).update(attributes)
        _definitions[self._name] = max(_definitions[self._name], count)

    def suffix(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """Return the key suffix for the class of a call, or raise `InvalidKey`."""
        parameter = receiver_of(self._method)
        receiver = args[0] if args else kwargs.get(parameter)
        if receiver is None and parameter:
            if self.owner is None or type.__subclasses__(self.owner):
                raise InvalidKey("the key depends on the class: pass the object or its class first")
            receiver = self.owner
        kind: Any = receiver if issubclass(type(receiver), type) else type(receiver)
        definers = [
            base for base in kind.__mro__ if (base.__module__, base.__qualname__) == self._definer
        ]
        if not (parameter or definers or self.owner in kind.__mro__):  # a static method
            return ""
        is_only = definers == [kind] and _definitions[self._name] <= 1
        if is_only and (self._is_named or is_class_identified_by_name(kind)):
            return ""
        try:
            with Details() as details:
                text = text_of_class(kind)
        except InvalidKey as error:
            raise InvalidKey(f"its key {error}. Define the class at module level") from None
        # An override and the method that it calls through `super` may have the same name.
        definer = name_of(self._method).rpartition(".")[0]
        return f"<{digest(f'{definer} {text}{details.script_suffix()}')}>"


def receiver_classes_of(function: Any, name: str | None) -> ReceiverClasses | None:
    """Return the classes of a method, or None for other functions and for named bound methods."""
    inner, first, _ = parts_of(function)
    layers = functions_inside(inner)
    method = layers[-1]
    has_receiver = is_bound(first, 0)
    if (
        (name and has_receiver)
        or any(map(inspect.ismethod, layers))
        or not inspect.isfunction(method)
    ):
        return None
    is_method = may_be_method(inner) or receiver_of(method) == "self"
    return ReceiverClasses(method, name, is_bound=has_receiver) if is_method else None
