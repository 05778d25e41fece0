"""Checks that no wake-up is lost: after a run, waking every flow changes nothing."""

from functools import cache
from operator import attrgetter

import attrs

from cluster.core.log.follower import DELAY_MAX_S, LAG_S

CHECKED_S = LAG_S + 2 * DELAY_MAX_S
"""The longest wait for the answer to a step."""
ROUNDING_S = 0.002
"""The end of a backup is computed from a wall clock in whole milliseconds."""


@cache
def _getter_of(counts_class):
    return attrgetter(*attrs.fields_dict(counts_class))


def run_and_check(core, run=None):
    """Do the same as `core.run`, and then wake all flows once more.

    A flow may then ask for a later time than before, since an early wake-up does no harm.
    """
    parts = run(core) if run else core.run()
    if _checks_of(core):  # any wake-up would make the leader's flow continue the check
        assert core.scheduler.wake_at <= core.scheduler.now + CHECKED_S, "nothing times a check"
        return parts
    work, times = _work_of(core), _times_of(core)
    core.scheduler.nudge_all()
    core.scheduler.run()
    assert not core._host.outbox.messages, "a lost wake-up: a message was due"
    assert _work_of(core) == work, "a lost wake-up: work was due"
    new_times = _times_of(core)
    changed = [flow.__qualname__ for flow in new_times.keys() ^ times.keys()]
    assert not changed, f"a lost wake-up: {changed} was due to begin or end"
    late = [flow.__qualname__ for flow in times if new_times[flow] + ROUNDING_S < times[flow]]
    if any(log.applied.index < log.committed for log in core._host.logs.values()):
        # That flow may apply entries lazily.
        late = [each for each in late if each != "LogReplica._maintain"]
    assert not late, f"a lost wake-up: {late} would have slept too long"
    return parts


def _checks_of(core):
    """Return the checks of lone reads that are under way."""
    replications = [core._replication(each) for each in getattr(core, "used", ())]
    return [each.check for each in replications if each and each.check]


def _work_of(core):
    """Return the ids of the open requests, and all counts."""
    counts = core._host.counts
    return [*core.scheduler._asking], _getter_of(type(counts))(counts)


def _times_of(core):
    """Return each sleeping flow with the time that it waits for."""
    schedulers = core.scheduler._sleeps_until
    return {flow: until for each in schedulers for flow, until in each._sleeping.items()}
