"""Conditions of HTTP requests (RFC 9110, section 13), checked against the version of a key.

The entity tag of a value is its stamp. If the value is sent as JSON, `-json` follows, since each
format has a tag of its own. Conditions of writes apply to the version, and accept either tag.
`If-Match` compares strongly, so a tag that a proxy has made weak (`W/"..."`) never matches;
`If-None-Match` compares weakly. Conditions with dates are ignored: values have no date.
"""

import re
from typing import Final, Self

import attrs
from starlette.datastructures import Headers

from cluster.client import Stamp
from cluster.errors import InvalidValue

AS_JSON: Final = "-json"
"""Follows the stamp in the tag of a value that is sent as JSON."""
ANY: Final = "*"
TAGS_MAX: Final = 100
_TAG: Final = re.compile(r'[ \t,]*(W/)?"([\x21\x23-\x7e\x80-\xff]*)"[ \t]*(?=,|$)')
_BETWEEN: Final = " \t,"


@attrs.frozen
class _Tags:
    """The entity tags in one header."""

    any: bool
    strong: frozenset[str]
    weak: frozenset[str]


@attrs.frozen
class Conditions:
    """The conditions of one request; false if there are none."""

    match: _Tags | None
    none_match: _Tags | None

    @classmethod
    def of(cls, headers: Headers) -> Self:
        """The conditions in these headers.

        Raises:
            InvalidValue: a header is not a list of entity tags.
        """
        return cls(_tags(headers, "If-Match"), _tags(headers, "If-None-Match"))

    def __bool__(self) -> bool:
        return self.match is not None or self.none_match is not None

    def matches(self, *tags: str) -> bool:
        """Whether `If-Match` holds for a key with these tags, or for an absent key without any."""
        if self.match is None:
            return True
        if not tags:
            return False
        return self.match.any or not self.match.strong.isdisjoint(tags)

    def is_new(self, *tags: str) -> bool:
        """Whether `If-None-Match` holds: the header lists none of the key's tags."""
        known = self.none_match
        if known is None or not tags:
            return True
        return not known.any and (known.strong | known.weak).isdisjoint(tags)


def tags_of(stamp: Stamp) -> tuple[str, str]:
    """The tags of a version: of the value as it is stored, and as JSON."""
    return str(stamp), f"{stamp}{AS_JSON}"


def _tags(headers: Headers, name: str) -> _Tags | None:
    """Parse the entity tags of a conditional header; None if the request lacks it."""
    lines = headers.getlist(name)
    if not lines:
        return None
    text = ", ".join(lines).strip(_BETWEEN)
    if text == ANY:
        return _Tags(any=True, strong=frozenset(), weak=frozenset())
    strong: set[str] = set()
    weak: set[str] = set()
    at = 0
    while at < len(text):
        found = _TAG.match(text, at)
        if found is None or len(strong) + len(weak) >= TAGS_MAX:
            raise InvalidValue(
                f'{name} must be *, or up to {TAGS_MAX} versions in quotes, such as "<stamp>", '
                f"with commas between them, not {text!r:.80}"
            )
        weak_mark, tag = found.groups()
        if weak_mark:
            weak.add(tag)
        else:
            strong.add(tag)
        at = found.end()
    return _Tags(any=False, strong=frozenset(strong), weak=frozenset(weak))
