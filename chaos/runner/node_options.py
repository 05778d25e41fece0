"""Translates the options of a scenario, named as in the manual, to fields of `Config`."""

from collections.abc import Mapping
from typing import Any

from cluster.config import Config
from cluster.parsing.option_table import Option, options_of


def by_field(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options under the names of their fields; of two names for one, the later wins.

    Names of fields and unknown names stay as they are.

    Raises:
        ConfigError: a node would refuse a value.
    """
    by_key = {each.key: each for each in options_of(Config)}
    fields = {}
    for name, value in options.items():
        option = by_key.get(name.replace("-", "_"))
        if option is None or option.field == name:
            fields[name] = value
        else:
            fields[option.field] = _as_text(option, value)
    return fields


def _as_text(option: Option, value: Any) -> str:
    """Check a value as that of a TOML file, and write it as on a command line."""
    written = value if isinstance(value, list | tuple) else [value]
    option.value(written, option.key)
    if value is False and not option.switch:
        return "off"
    return ",".join(map(str, written))
