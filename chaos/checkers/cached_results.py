"""A cached function returns its caller's data, and nothing that was invalidated before the call.

The source of truth has a version for each key. A writer raises it, and then invalidates the key.
A result from the cache is the same as one that the caller's own function makes of that data.
"""

from collections.abc import Sequence

import attrs

from chaos.checkers.phrases import moment
from chaos.checkers.power_cuts import Doubt
from chaos.history.violation import CACHED_RESULTS, Violation


@attrs.frozen
class Invalidation:
    """An acknowledged write or delete of a key, which began after its source had this version."""

    key: str
    version: int
    way: str
    invoke_s: float
    complete_s: float


@attrs.frozen
class CachedCall:
    """A call for a key, and the key and version of the data that it has returned.

    Attributes:
        returned: the `repr` of the result.
        computed: the `repr` of what the caller's own function makes of the same data.
    """

    key: str
    invoke_s: float
    data_of: str
    version: int
    returned: str
    computed: str


def check(
    calls: Sequence[CachedCall], invalidations: Sequence[Invalidation], doubts: Sequence[Doubt] = ()
) -> list[Violation]:
    """Return a violation for the first wrong result of each key.

    Like any write, an invalidation may be lost just before a power cut (`doubts`).
    """
    lasting = [each for each in invalidations if not _may_be_lost(each, doubts)]
    found: dict[str, Violation] = {}
    for call in calls:
        if call.key not in found and (fault := _fault_of(call, lasting)):
            text = f"a call for {call.key} at {moment(call.invoke_s)} returned {fault}."
            found[call.key] = Violation(CACHED_RESULTS, text, call.key, call.invoke_s)
    return list(found.values())


def _may_be_lost(one: Invalidation, doubts: Sequence[Doubt]) -> bool:
    return any(one.complete_s > each.from_s and one.invoke_s < each.until_s for each in doubts)


def _fault_of(call: CachedCall, invalidations: Sequence[Invalidation]) -> str:
    if call.data_of != call.key:
        return f"the data of {call.data_of}"
    if call.returned != call.computed:
        return f"{call.returned}, where its function returns {call.computed}"
    for each in invalidations:
        if each.key == call.key and each.complete_s < call.invoke_s and each.version > call.version:
            at = moment(each.complete_s)
            return f"version {call.version}, which {each.way} had invalidated at {at}"
    return ""
