"""Builds the keys of a function that has a `key`: its result is stored under `name(key)`."""

from collections.abc import Callable
from typing import Any, Final

from cluster.client.caching.keys.call_keys import group_key
from cluster.client.caching.keys.identity import FunctionIdentity
from cluster.client.caching.keys.receivers import receiver_classes_of
from cluster.client.values import Key
from cluster.errors import InvalidKey


class CustomKeys:
    """Has the methods of `CallKeys`. `name` and `key` are the arguments of `cached`."""

    def __init__(self, function: Callable[..., Any], name: str, key: Callable[..., Key]) -> None:
        self.identity: Final = FunctionIdentity(function, name)
        self.classes: Final = receiver_classes_of(function, name)
        self._key: Final = key

    def key_of(self, /, *args: Any, **kwargs: Any) -> Key:
        """Return a call's result key."""
        return self.keys_to_load(*args, **kwargs)[0]

    def keys_to_load(self, /, *args: Any, **kwargs: Any) -> tuple[Key, str | None]:
        """Return the result key of a call, and its group key if it needs one."""
        key = self._key(*args, **kwargs)
        suffix = self.classes.suffix(args, kwargs) if self.classes else ""
        return self._named(key, suffix), self._group_key(key) if suffix else None

    def keys_to_delete(self, /, *args: Any, **kwargs: Any) -> list[Key]:
        """Return the keys that invalidate a call, for all classes."""
        key = self._key(*args, **kwargs)
        return [self._named(key), self._group_key(key)] if self.classes else [self._named(key)]

    def _named(self, key: object, suffix: str = "") -> Key:
        start = f"{self.identity.name}{suffix}("
        if not isinstance(key, str | bytes) or not key:
            raise InvalidKey(
                f"`key` must return a non-empty str or bytes: got {type(key).__name__}"
            )
        if isinstance(key, str):
            return f"{start}{str.__str__(key)})"  # the value of a subclass, not its own `__str__`
        return b"".join((start.encode(), key, b")"))

    def _group_key(self, key: Key) -> str:
        data = str.encode(key, errors="surrogatepass") if isinstance(key, str) else key
        return group_key(self.identity.name, [data.hex()])
