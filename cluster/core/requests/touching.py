"""Touch and expire: a read, followed by a write that gives the records a new expiry.

A touch raises the expiry and keeps the stamp. An expire sets or removes the expiry under the next
higher stamp, so that it counts even if it is earlier. Neither ever overwrites a newer write. Of two
at the same moment the later expiry stays, and any expiry wins over none. A key of level
LINEARIZABLE is left to its register.
"""

from cluster.core.replication.context import CoordinatorContext
from cluster.core.replication.request import TOUCH, PendingRequest
from cluster.core.replication.writes import WriteCoordinator
from cluster.core.storage import record as rec
from cluster.core.storage.clock import is_ballot
from cluster.core.values import Level


def touch_registers(context: CoordinatorContext, request: PendingRequest) -> bool:
    """Touch the keys as registers if all local copies are registers; returns False otherwise."""
    copies = [context.table.get(key) for key in request.keys]
    if not all(copy is not None and is_ballot(copy) for copy in copies):
        return False
    request.writing, request.records = True, [None] * len(copies)
    for index in range(len(copies)):
        context.registers.continue_as_register(request, index)
    return True


def write_expiries(
    context: CoordinatorContext, writes: WriteCoordinator, request: PendingRequest
) -> bool:
    """Write the records that were read with their new expiry; False: there is nothing to write."""
    request.writing = True
    ending = rec.prolonged if request.op == TOUCH else rec.expiring_at
    written: dict[int, bytes] = {}
    for index, record in enumerate(request.records):
        if record is None or (request.failures is not None and index in request.failures):
            continue
        if not rec.is_visible(record, context.wall_ms):
            continue
        if is_ballot(record):
            context.registers.continue_as_register(request, index)
            continue
        after = ending(record, request.expiry_ms)
        if after is not record or request.level == Level.ALL:  # else enough owners have it
            request.records[index] = after
            written[index] = rec.stamp_of(after)
    request.restamped = written
    groups: dict[int, list[int]] = {}
    for group, members in context.routes.groups_of(request.keys).items():
        present = [index for index in members if index in written]
        if present:
            groups[group] = present
    if groups:
        writes.submit(request, groups, request.records, fixed=True)
    return request.open_parts > 0
