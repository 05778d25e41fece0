"""Creates the options of a node from their written values, with cattrs.

It continues after an error, so that one start reports all wrong values and unknown keys. Client
commands have few options, and use `option_table.resolve`, since cattrs takes 20 ms to import.
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any, Final

import attrs
from cattrs import Converter
from cattrs.errors import ClassValidationError, ForbiddenExtraKeysError
from cattrs.gen import make_dict_structure_fn, override

from cluster.config.guessed_flags import option_meant
from cluster.errors import ConfigError
from cluster.parsing.converter import strict_converter
from cluster.parsing.option_table import Option, Written, options_of, similar

MISTAKES_MAX: Final = 5
"""Most errors that are reported at once."""


def structured[C](kind: type[C], written: Mapping[str, Written]) -> C:
    """Create an instance of `kind` from written values by key; missing ones get their defaults.

    Raises:
        ConfigError: one line with each error and its place.
    """
    try:
        return _CONVERTER.structure(written, kind)
    except ClassValidationError as error:
        mistakes = islice(_mistakes(error, written), MISTAKES_MAX)
        raise ConfigError(" | ".join(mistakes)) from None


def _mistakes(error: ClassValidationError, written: Mapping[str, Written]) -> Iterator[str]:
    for each in error.exceptions:
        if isinstance(each, ForbiddenExtraKeysError):
            options = options_of(each.cl)
            for name in sorted(each.extra_fields):
                meant = option_meant(name, options)
                near = similar(meant.key if meant else name, [option.key for option in options])
                _, place = written[name]
                yield f"{place}: unknown key {name!r:.80}{near}"
        elif isinstance(each, ConfigError):
            yield str(each)
        else:
            raise each


def _read(option: Option) -> Any:
    """Return the rule by which cattrs finds an option under its key, and parses it."""
    return override(rename=option.key, struct_hook=lambda written, _: option.value(*written))


_CONVERTER: Final = strict_converter()


@_CONVERTER.register_structure_hook_factory(attrs.has)
def _by_option(kind: type, converter: Converter) -> Any:
    """Make the function that builds a class from its options; other fields keep their defaults."""
    fields: dict[str, Any] = {each.name: override(omit=True) for each in attrs.fields(kind)}
    fields |= {each.field: _read(each) for each in options_of(kind)}
    return make_dict_structure_fn(kind, converter, **fields)
