"""Reads dates, times and the other typed values of JSON Lines, as people and programs write them.

The `fromisoformat` of Python guesses: it reads `09.30` as 0.3 seconds after nine, and
`2030-01-31+01:00` as one o'clock. So the form of a text is checked first.
"""

import datetime as dt
import re
from fractions import Fraction
from typing import Any, Final

from cluster.client.typed_values import typed

_DATE: Final = r"(\d{4}-\d\d-\d\d|\d{8}|\d{4}-W\d\d(-\d)?|\d{4}W\d{2,3})"
_CLOCK: Final = r"\d\d(:?[0-5]\d(:?[0-5]\d([.,]\d+)?)?)?"
"""Hours, minutes and seconds of a time or an offset; only seconds may have a fraction."""
_TIME: Final = rf"{_CLOCK}( ?(Z|[+-]{_CLOCK}))?"
_ZONE: Final = r"(\[[\w./+-]+\])?(\[fold=1\])?"
_PATTERNS: Final = {
    "date": re.compile(_DATE),
    "time": re.compile(rf"T?{_TIME}{_ZONE}"),
    "datetime": re.compile(rf"{_DATE}([Tt _]{_TIME})?{_ZONE}"),
}
_AMOUNT: Final = r"([0-9]+(?:[.,][0-9]+)?)"
_DURATION: Final = re.compile(
    rf"([+-]?)P(?=.)(?:{_AMOUNT}W)?(?:{_AMOUNT}D)?"
    rf"(?:T(?=.)(?:{_AMOUNT}H)?(?:{_AMOUNT}M)?(?:{_AMOUNT}S)?)?"
)
_UNITS_S: Final = (7 * 86_400, 86_400, 3_600, 60, 1)
"""Seconds of each amount in `_DURATION`. Months and years have no fixed length."""
_FORMS: Final = {
    "datetime": '"2030-01-31T09:30:00" or "2030-01-31T09:30:00+01:00[Europe/Berlin]"',
    "date": '"2030-01-31"',
    "time": '"09:30" or "09:30:00.5+01:00"',
    "timedelta": '"PT90.5S" or "P1DT2H30M", without months and years',
    "decimal": '"9.90"',
    "uuid": '"123e4567-e89b-12d3-a456-426614174000"',
    "set": '[1, "a"], without lists and dicts in it',
    "frozenset": '[1, "a"], without lists and dicts in it',
    "frozendict": '{"a": 1}',
}


def written_value(name: str, content: Any) -> Any:
    """Return the value of an object such as `{"$date": "2030-01-31"}`; `name` is without the `$`.

    Raises:
        ValueError: the type is unknown, or the content has another form; it names the right one.
    """
    if name not in _FORMS:
        raise ValueError(f"the type {name!r:.80} is not one of {', '.join(_FORMS)}")
    advice = f"it has an invalid {name}: write it like {_FORMS[name]}"
    if name in _PATTERNS and not (type(content) is str and _PATTERNS[name].fullmatch(content)):
        raise ValueError(advice)
    try:
        return _duration_in(content) if name == "timedelta" else typed(name, content)
    except (ValueError, OverflowError) as error:
        raise ValueError(advice) from error


def _duration_in(content: Any) -> dt.timedelta:
    found = _DURATION.fullmatch(content) if type(content) is str else None
    if found is None:
        raise ValueError("it is not an ISO 8601 duration")
    sign, *amounts = found.groups("0")
    pairs = zip(amounts, _UNITS_S, strict=True)
    seconds = sum(Fraction(amount.replace(",", ".")) * unit_s for amount, unit_s in pairs)
    microseconds = round(seconds * 1_000_000)
    return dt.timedelta(microseconds=-microseconds if sign == "-" else microseconds)
