"""Makes the `repr` of strings the same in every version of Python.

`repr` escapes a character that Python's Unicode tables lack, such as a new emoji. A later Python
prints it, so the two would not find each other's results to invalidate.
"""

import re
from typing import Final

_ESCAPE: Final = re.compile(r"\\(?:\\|u([0-9a-f]{4})|U([0-9a-f]{8}))")
_INVISIBLE: Final = re.compile(
    r"[\u0600-\u0605\u061c\u06dd\u070f\u0890\u0891\u08e2\u1680\u180e\u2000-\u200f\u2028-\u202f"
    r"\u205f-\u2064\u2066-\u206f\u3000\ud800-\uf8ff\ufdd0-\ufdef\ufeff\ufff9-\ufffb\ufffe\uffff"
    r"\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d173-\U0001d17a"
    r"\U000e0001\U000e0020-\U000e007f\U000f0000-\U0010ffff]"
)
"""The unprintable characters of Unicode 17 above U+00FF. Keys depend on it: never update it."""


def with_stable_escapes(text: str) -> str:
    """Return a `repr` in which characters that Unicode 17 does not assign are not escaped."""
    return _ESCAPE.sub(_stable_form, text) if "\\" in text else text


def _stable_form(escape: re.Match[str]) -> str:
    digits = escape[1] or escape[2]
    if digits is None:  # an escaped backslash
        return escape[0]
    character = chr(int(digits, 16))
    return escape[0] if _INVISIBLE.match(character) else character
