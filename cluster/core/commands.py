"""All that the store knows of Redis: commands on one key are executed as a step of its register.

The commands themselves are in the Redis wing, which the store never imports. The assembly of a node
passes them in (`redis.core.register_steps`).
"""

from collections.abc import Callable
from typing import TypeAlias

import attrs

from cluster.core.values import Stamp

ExecuteCalls: TypeAlias = Callable[[bytes | None, Stamp, int], tuple[bytes | None, bytes | None]]
"""Takes the held record, the stamp for a new one and the wall clock in milliseconds.

Returns the record after the calls, the same object if they write nothing. Then a record with their
answers; None if their condition is not met.
"""


@attrs.frozen(kw_only=True)
class KeyCommands:
    """Checks and executes the calls in the body of an `AtomicKind.COMMAND`.

    Attributes:
        why_invalid: takes a body; returns why it holds no valid calls, or an empty text.
        prepare: takes a valid body, its condition, and the size of the largest value; returns the
            function that executes the calls.
        overhead_bytes: by how much a body may be larger than the largest value.
    """

    why_invalid: Callable[[bytes], str]
    prepare: Callable[[bytes, bytes, int], ExecuteCalls]
    overhead_bytes: int
