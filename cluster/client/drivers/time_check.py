"""Asks the nodes for the time when their clock readings are in doubt; see `machine.node_time`."""

from typing import TYPE_CHECKING, Final

from cluster.client.machine.node_time import ASK_EVERY_S
from cluster.client.machine.operation import ControlOperation
from cluster.core.types import MS_PER_S, Level, NodeId

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver

ANSWER_S: Final = 0.25
"""The timeout for one member's clock reading. A slower answer would be too imprecise."""

CHECK_S: Final = 0.5
"""The maximum number of seconds that a caller spends on a time check."""


async def check_time(driver: "Driver", deadline: float | None = None) -> None:
    """Refresh the estimate of the nodes' time before using it to check an expiry.

    Usually no request is needed. If too few nodes answer, the old estimate is kept.

    Args:
        driver: sends the requests.
        deadline: the caller's deadline, if any.
    """
    time = driver.core.time
    if not time.is_in_doubt():
        return
    now = driver.now()
    until = now + CHECK_S if deadline is None else min(now + CHECK_S, deadline)
    if now < time.asked_at + ASK_EVERY_S:
        left_s = min(until, time.asked_at + CHECK_S) - now
        if left_s > 0 and not time.answered.is_set():
            await time.answered.wait(left_s)
        return
    time.answered = answered = driver.new_event()
    time.asked_at = now
    try:
        await _ask_members(driver, until)
    finally:
        answered.set()


async def _ask_members(driver: "Driver", until: float) -> None:
    """Ask the members in turn until there are enough clock readings."""
    time = driver.core.time
    members = time.whom_to_ask()
    offsets_ms: list[float] = []
    for member, is_connected in members:
        if driver.is_closed or driver.now() >= until:
            return
        wall_ms = await _clock_of(driver, member, until, is_connected=is_connected)
        if wall_ms is None:
            continue
        now = driver.now()
        offsets_ms.append(wall_ms - now * MS_PER_S)
        if time.told(offsets_ms, len(members), now):
            return


async def _clock_of(
    driver: "Driver", member: NodeId, until: float, *, is_connected: bool
) -> int | None:
    """Return a member's wall clock in milliseconds, or None if it does not answer in time.

    A member without a connection is asked through another node.
    """
    deadline = min(until, driver.now() + ANSWER_S)
    node = member if is_connected else None
    arguments: dict[str, str | int] = (
        {"partial": 1} if is_connected else {"partial": 1, "member": member}
    )
    operation = ControlOperation(Level.ONE, deadline, [b"control"], "status", arguments, node)
    await driver.run(operation)
    status = operation.outcomes[0]
    wall_ms = status.get("wall_ms") if isinstance(status, dict) else None
    return wall_ms if isinstance(wall_ms, int) else None
