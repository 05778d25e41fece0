"""The interface through which the store runs single-key Redis commands as register updates.

The store never imports the Redis package. The implementation (`redis.core.register_steps`) is
injected when the node is assembled.
"""

from collections.abc import Callable
from typing import TypeAlias

import attrs

from cluster.core.types import Stamp

ExecuteCalls: TypeAlias = Callable[[bytes | None, Stamp, int], tuple[bytes | None, bytes | None]]
"""Takes the current record, the stamp for a new record and the wall clock in milliseconds.

Returns the resulting record (the same object if the calls write nothing) and a record that contains
the replies. The latter is None if the condition is not met.
"""


@attrs.frozen(kw_only=True)
class KeyCommands:
    """Validates and executes the calls in the body of an `AtomicKind.COMMAND`.

    Attributes:
        why_invalid: takes a body, and returns why it is invalid, or "" if it is valid.
        prepare: takes a valid body, its condition and the maximum value size, and returns the
            function that executes the calls.
        overhead_bytes: how far a body may exceed the maximum value size.
    """

    why_invalid: Callable[[bytes], str]
    prepare: Callable[[bytes, bytes, int], ExecuteCalls]
    overhead_bytes: int
