"""The holder of a lock, as the lock's value names it.

A value begins with `HEAD` and a random id. One of its further fields is the *signature*
`process@host@milliseconds`, with the holder's wall clock when it asked for the lock. The signature
is only for people. Locks that release 0.11.0 has taken or extended have none.
"""

import re
from typing import Final

from cluster.core.storage import record as rec
from cluster.core.types import MS_PER_S

HEAD: Final = bytes((rec.BYTES,)) + rec.FIXED_LEASE_PREFIX
ACQUISITION_END: Final = len(HEAD) + rec.LEASE_OWNER_BITS // 4
"""The beginning of a value up to here identifies one acquisition."""
SIGNATURE: Final = re.compile(rb"(\d{1,20})@([\w.-]{0,64})@(\d{1,20})")


def holder_text(value: bytes, wall_s: float) -> str:
    """Describe who holds the lock that has this value."""
    if (found := SIGNATURE.search(value)) is None:
        return "its holder is unknown"
    process, host, since_ms = found.groups()
    held_s = max(0.0, wall_s - int(since_ms) / MS_PER_S)
    return f"process {int(process)} on {host.decode()} has held it for {held_s:,.0f} s"
