"""From keyword arguments to the command line of a node, which then checks them as always."""

import os
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Final

from cluster.errors import ConfigError

FREE_PORT: Final = "127.0.0.1:0"
OPTIONAL_PORTS: Final = ("http", "resp", "resp_ordered")


def texts_of(options: Mapping[str, object]) -> dict[str, list[str]]:
    """Return what each option would have on a command line; a switch has no text.

    None leaves an option out, as does False for a switch. For a port, True picks a free one.
    """
    texts: dict[str, list[str]] = {}
    for name, value in options.items():
        if name in OPTIONAL_PORTS and isinstance(value, bool):
            texts[name] = [FREE_PORT if value else "off"]
        elif value is True:
            texts[name] = []
        elif isinstance(value, list | tuple):
            if value:
                texts[name] = [_text(name, each) for each in value]
        elif value is not None and value is not False:
            texts[name] = [_text(name, value)]
    return texts


def flags_of(texts: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the command line for the result of `texts_of`."""
    words = []
    for name, values in texts.items():
        flag = "--" + name.replace("_", "-")
        if values:
            words += [f"{flag}={value}" for value in values]
        else:  # a switch
            words.append(flag)
    return words


def _text(name: str, value: object) -> str:
    if isinstance(value, timedelta):
        return f"{value.total_seconds():f}s"
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    if isinstance(value, str | int | float):
        return str(value)
    raise ConfigError(f"{name}: takes text or a number, not {type(value).__name__}")


def redis_url(option: str, address: str, *, is_encrypted: bool, token: str = "") -> str:
    """Return the URL of the port for Redis that an option opens.

    Raises:
        ConfigError: the address is empty.
    """
    if not address:
        raise ConfigError(f"this node has no such port for Redis: start it with {option}=True")
    scheme = "rediss" if is_encrypted else "redis"
    credentials = f":{token}@" if token else ""
    return f"{scheme}://{credentials}{address}/0"
