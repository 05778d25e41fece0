"""The queue's trial notices each bug that is planted into the eviction of ordered caches."""

from contextlib import nullcontext
from unittest.mock import patch

import attrs
import pytest

from chaos._selftest.finite_queue.play import queue_scenario
from chaos._selftest.finite_queue.sizes import MIB, draw_sizes
from chaos._selftest.finite_queue.trial import QueueRole
from chaos.history.violation import CACHES_GIVE_WAY
from chaos.runner.scenario import run_simulated
from cluster.config.redis_ports import RedisOptions
from cluster.redis.core.ordered.caches.shares import CacheShares
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.keys import KeyRows

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]

SEED = 4


def an_undeclared_database_is_evicted():
    return patch.object(RedisOptions, "ordered_caches", (17, 18))


def half_of_a_list_is_evicted():
    """The first eviction of a list removes only its last rows, and then others go first."""

    def evict(keys, rows, real=KeyRows.evict):
        whole = dict(rows)
        for row_key, row in rows.items():
            prefix = layout.MEMBER + row[-layout.CONTENT.size :][:8]
            members = [*layout.below(keys.rows, prefix)] if row.startswith(b"l") else []
            if len(members) > 20:
                layout.delete_all(keys.rows, members[len(members) // 2 :])
                del whole[row_key]
                keys.rows._popularity.count([row_key] * 10)
        return real(keys, whole)

    return patch.object(KeyRows, "evict", evict)


def a_queue_does_not_wait_for_room():
    return patch.object(CacheShares, "expects_room", lambda *_: False)


@pytest.mark.parametrize(
    ("bug", "text"),
    [
        (nullcontext, ""),
        (an_undeclared_database_is_evicted, "no cache"),
        (half_of_a_list_is_evicted, "neither whole nor absent"),
        (a_queue_does_not_wait_for_room, "the queue was refused"),
    ],
)
def test_the_trial_finds_the_bug_and_nothing_else(bug, text):
    sizes = attrs.evolve(draw_sizes(SEED, 3), capacity_bytes=4 * MIB, is_disk_tight=False)
    with bug():
        scenario = queue_scenario("cache", sizes, [("cache", QueueRole.LEADER)])
        run = run_simulated(scenario, seed=SEED, flows=False)
    assert not run.error
    found = [each.text for each in run.violations if each.property == CACHES_GIVE_WAY]
    assert text in str(found)
    assert bool(run.violations) == bool(text), run.violations
