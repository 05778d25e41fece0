"""Tells from its error why a Redis command was refused, and what an operator has to change.

Errors reach the port as written answers, also from leaders of other releases. So their texts are
all that can be looked at.
"""

import re
from collections.abc import Sequence
from enum import StrEnum
from typing import Final

from cluster.core.telemetry.metrics import OTHER


class RefusalReason(StrEnum):
    """Why a command is refused until the program or the nodes are set up differently."""

    WRONG_DATABASE = "wrong_database"
    NO_SUCH_DATABASE = "no_such_database"
    TOO_LARGE = "too_large"
    UNKNOWN = "unknown"


ADVICE: Final = {
    RefusalReason.WRONG_DATABASE: "the program needs an ordered database: start the nodes with "
    "--resp-ordered and give it that address, or add 16 to its database numbers "
    "(docs/redis.md#which-address)",
    RefusalReason.NO_SUCH_DATABASE: "correct the database in the program's URL: the port of "
    "--resp-ordered has 0 to 15, and that of --resp 0 to 31",
    RefusalReason.TOO_LARGE: "on all nodes, raise the limit that their log names; for large "
    "values, --value-max 16MiB is enough by itself",
    RefusalReason.UNKNOWN: "turn off the feature of the program that needs the command, or keep a "
    "Redis for it (docs/reference/redis-commands.md)",
}
ERROR_CHARS_MAX: Final = 1024
"""How much of an error is searched. A script can return errors of any length."""

_MARKS: Final = re.compile(
    r"(?P<unknown>ERR unknown (sub)?command '|Unknown Redis command called from script"
    r"|command is not allowed from script|is not allowed in transactions here"
    r"|COPY stays within its database|has all its keys in that one)"
    r"|(?P<wrong_database>needs an ordered database|at most \d+ members (here|of a key))"
    r"|(?P<no_such_database>DB index is out of range)"
    r"|(?P<too_large>proto-max-bulk-len"
    r"|--(value|resp-request|script-steps|ordered-steps|ordered-bytes|client-memory)-max)"
)
_NAME: Final = re.compile(r"[a-z][a-z._-]{1,23}(\|[a-z_-]{1,23})?")
_PROBES: Final = frozenset(
    ("client|capa", "client|maint_notifications", "cluster", "latency", "module")
)
"""Libraries and monitors try these by themselves, and go on without them."""


def refusal_of(words: Sequence[bytes], error: str) -> tuple[RefusalReason, str, str] | None:
    """Return the reason, the command's name, and the option that limits it or an empty text.

    None stands for any other error. A word that does not look like a command may be a secret, so
    it is named `OTHER`.
    """
    mark = _MARKS.search(error, 0, ERROR_CHARS_MAX)
    if mark is None:
        return None
    reason = RefusalReason(str(mark.lastgroup))
    named = words[:2] if "subcommand" in mark[0] else words[:1]
    name = b"|".join(word[:ERROR_CHARS_MAX] for word in named).lower().decode("latin-1")
    if name in _PROBES:
        return None
    option = (mark["too_large"] or "").replace("proto-max-bulk-len", "--value-max")
    return reason, name if _NAME.fullmatch(name) else OTHER, option
