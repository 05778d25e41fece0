"""Translates the options of a scenario, named as in the manual, to fields of `Config`."""

from collections.abc import Mapping
from typing import Any

from cluster.config import Config
from cluster.parsing.option_table import Option, options_of


def by_field(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options keyed by field name.

    Field names and unknown names are passed through unchanged. If two names refer to the same
    field, the later value wins.

    Raises:
        ConfigError: a node would refuse a value.
    """
    by_key = {each.key: each for each in options_of(Config)} if options else {}  # it is slow
    fields = {}
    for name, value in options.items():
        option = by_key.get(name.replace("-", "_"))
        if option is None or option.field == name:
            fields[name] = value
        else:
            fields[option.field] = _as_text(option, value)
    return fields


def _as_text(option: Option, value: Any) -> str:
    """Validate a value as if it came from a TOML file, and return its command-line form."""
    written = value if isinstance(value, list | tuple) else [value]
    option.value(written, option.key)
    if value is False and not option.switch:
        return "off"
    return ",".join(map(str, written))
