"""The control topic `actor`: one actor's mailbox and, if it describes itself, its state."""

from typing import Any, Final

from actors import ActorSystem, AskError, AskTimeout, NoSuchActor
from cluster.core.snapshot import StateSnapshot
from cluster.errors import InvalidValue
from cluster.gateway.arguments import Arguments
from cluster.management.control.actor_health import STUCK_S, ActorHealth, tree_body
from cluster.parsing.converter import plain
from cluster.services.messages.describe import Describe

SUBSYSTEMS: Final = frozenset(
    ("anti_entropy", "failure_detector", "hint_queue", "rebalancer", "replicator", "ring_keeper")
)
DESCRIBED: Final = SUBSYSTEMS | {"ordered"}
"""The actors that answer `Describe`."""
WAIT_SHARE: Final = 0.5
"""Share of the request's timeout after which the answer says that the actor has not replied."""


async def actor_topic(
    system: ActorSystem, health: ActorHealth, given: Arguments, timeout_s: float
) -> dict[str, Any]:
    """Describe the actor `name`. If it does not reply, `unanswered` says why."""
    given.need("name")
    try:
        cell = system.cell(given.text("name"))
    except NoSuchActor:
        text = f"{system.name} has no actor {given.text('name')!r:.80}"
        raise InvalidValue(f"{text}; hypercache actors {system.name} lists them") from None
    name = cell.ref.path.removeprefix(f"/{system.name}/")
    snapshot, unanswered = StateSnapshot(), ""
    if name in DESCRIBED and not health.is_stuck(name):
        try:
            snapshot = await cell.ref.ask(Describe(), timeout_s=timeout_s * WAIT_SHARE)
        except AskTimeout:
            unanswered = (
                f"{name} has not answered; it counts as stuck after {STUCK_S:g} s: ask again"
            )
        except AskError as error:
            unanswered = str(error)
    runtime = tree_body(cell.introspect(children=False))
    if runtime["problem"] == "stuck":
        unanswered = f"{name} is stuck: its messages have waited for {runtime['stalled_s']:.1f} s"
    return {
        "node": system.name,
        "actor": name,
        "runtime": runtime,
        "problem": runtime["problem"],
        "unanswered": unanswered,
        "facts": plain(dict(snapshot.facts)),
        "tables": {
            title: {"total": table.total, "rows": [plain(dict(row)) for row in table.rows]}
            for title, table in snapshot.tables.items()
        },
    }
