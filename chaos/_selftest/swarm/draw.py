"""Draws a plan from a seed.

Swarm testing: each run draws first which kinds of faults may occur at all, since a run with
everything at once explores less than runs that each leave something out. Faults gather around a few
moments so that they overlap: a single fault rarely shows anything. Limits and timeouts are drawn,
too, small enough to be reached within the run.

Every part has its own random stream, so that a new kind of fault does not change the others.
"""

import random
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from chaos._selftest.swarm.kinds import DEFAULT_KINDS, KINDS
from chaos._selftest.swarm.loads.bursts import (
    BESIDE_BURSTS_SHARE,
    BURST,
    UNEVEN,
    burst_steps,
    steady_burst,
    uneven_steps,
)
from chaos._selftest.swarm.loads.counts import COUNTING
from chaos._selftest.swarm.loads.deletes import DELETES, deleting_loads, loads_beside_limit
from chaos._selftest.swarm.loads.expiry import EXPIRY, TOKENS, expiring_loads, renewals_step
from chaos._selftest.swarm.loads.fills import FILLS, filling_loads
from chaos._selftest.swarm.loads.large import (
    LARGE_LIKELY,
    LARGE_LOAD_SHARE,
    LARGE_SYNC_S_MIN,
    large_loads,
    large_size,
)
from chaos._selftest.swarm.loads.ordered import (
    ALONE,
    ALONE_SYNC_S_MIN,
    FULL_MEMORY,
    ONLY_KIND_RATE,
    ONLY_LIKELY,
    ONLY_NODES,
    ONLY_ORDERED,
    ORDERED,
    OWN_LIMITS,
    WITH_ORDERED,
    ordered_loads,
)
from chaos._selftest.swarm.loads.saturation import SATURATION, saturation_steps
from chaos._selftest.swarm.loads.shared_cache import SHARED_CACHE, shared_loads
from chaos._selftest.swarm.plan import (
    ENDS_A_NODE,
    SAFETY_S,
    SMALL_NODES_MAX,
    Load,
    Outcast,
    Plan,
    PlanStep,
)
from chaos._selftest.swarm.trials.finite_queue import FINITE_QUEUE, draw_queue_plan
from chaos._selftest.swarm.trials.founders import FOUNDERS
from chaos._selftest.swarm.trials.fresh_clients import FRESH_CLIENTS
from chaos._selftest.swarm.trials.full_cache import FULL_CACHE, PAGE_MOVES_FACTOR, full_options
from chaos._selftest.swarm.trials.lock_line import LOCK_LINE
from chaos._selftest.swarm.trials.long_absence import ABSENCE, absence_options
from chaos._selftest.swarm.trials.spare_memory import SPARE, spare_options
from chaos.runner.drawn_faults import Scene
from cluster.core.types import Level
from cluster.environment import random_stream

SITES: Final = (
    "client_closes_after_frame",
    "client_never_bundles",
    "client_prefers_no_owner",
    "digests_one_by_one",
    "detector_loses_messages",
    "detector_wakes_late",
    "door_refuses_clients",
    "door_refuses_peers",
    "hint_queue_replays_late",
    "hint_queue_small_batches",
    "link_closes_after_frame",
    "link_one_message_per_frame",
    "link_redials_late",
    "purge_often",
    "reader_slices_of_one",
    "rebalancer_short_pages",
    "repair_does_little",
    "replicator_evicts_late",
    "replicator_hedges_at_once",
    "replicator_resends_at_once",
    "replicator_small_repairs",
    "replicator_small_replies",
    "replicator_small_rounds",
    "replicator_sweeps_at_once",
    "replicator_takes_few_requests",
    "replicator_tells_warmth_late",
    "replicator_ticks_late",
    "session_one_message_per_frame",
    "client_asks_owners",
    "ordered_small_pages",
    "clients_run_out_of_memory",
    "container_is_full",
    "tender_voids_hastily",
)
"""All buggify sites of the product: every name that `Environment.buggify` is called with."""

NO_LINK_LASTS: Final = frozenset(
    ("link_closes_after_frame", "link_redials_late", "ordered_small_pages")
)
"""Together these keep a majority out of reach: tiny pages take thousands of frames a second."""

SITE_RATE: Final = 0.25
KIND_RATE: Final = 0.35
LIKELY: Final = {
    "skew": 0.5,
    "client_prefers_no_owner": 0.5,
    "client_asks_owners": 0.5,
    "bad_disks": 0.15,
    "lost_writes": 0.0,
    BURST: 1.0,
    UNEVEN: 0.8,
    SATURATION: 0.4,
    EXPIRY: 0.6,
    ORDERED: 0.25,
    FULL_MEMORY: 0.08,
    DELETES: 0.12,
    SPARE: 0.4,
    FULL_CACHE: 0.15,
    LOCK_LINE: 0.12,
    ABSENCE: 0.06,
    FRESH_CLIENTS: 0.2,
    FOUNDERS: 0.1,
    FINITE_QUEUE: 0.1,
    SHARED_CACHE: 0.6,
    FILLS: 0.6,
    "ordered_small_pages": 0.8,
}
"""Probabilities of kinds and sites that differ from the others; see also `LARGE_LIKELY`.

`skew` needs `client_prefers_no_owner`: a node whose clock is behind gives too low stamps only to
keys that it knows little about, and these are the keys that it does not own.
"""

LASTING_SHARE: Final = 0.35
"""Part of the plans without deletes and expiries: there, no read may find a written key absent."""

ATOMIC_SHARE: Final = 0.6
"""Part of the plans in which operations of level LINEARIZABLE have keys of their own.

In the others, all levels meet on the same keys.
"""

UNPACED_SHARE: Final = 0.2
"""Part of the plans with ring changes in which replicas move without regard for clients."""

NEAR_SHARE: Final = 0.25
"""Part of the plans in which some clients have a near cache."""

CROWD_SHARE: Final = 0.4
"""Part of the plans with Redis clients in which many of them share the requests of a node."""

READONLY_SHARE: Final = 0.6
READ_AT_ONE_SHARE: Final = 0.2
"""Parts of the plans with Redis clients in which these send READONLY, and in which nodes have
`--read-consistency ONE`."""

BESIDE_REDIS_SHARE: Final = 0.5
"""Part of their usual rate at which the other clients work beside Redis clients."""

ORDERED_BESIDE_SHARE: Final = 0.5
"""Part of their usual rate at which clients of ordered databases work beside others."""

RESP: Final = "0.0.0.0:6379"

MIXED_LEVELS: Final = (
    ("QUORUM", "LINEARIZABLE"),
    ("QUORUM+LINEARIZABLE",),
    ("QUORUM", "ALL", "QUORUM+LINEARIZABLE"),
    ("ONE+QUORUM+ALL+LINEARIZABLE",),
)

STRICT_SHARE: Final = 0.6
"""The fraction of plans with disks in which nodes acknowledge only what is synced, the default.

In these plans no write may be lost, and a node ends when its disk fails.
"""

NEEDS_DISKS: Final = frozenset(("outage", "bad_disks"))
"""Kinds of faults that give all nodes of their plans disks."""

OUTAGES_MAX: Final = 2

DISK_LOAD_SHARE: Final = 0.4
"""Part of their usual rate at which clients work in plans with disks, which last longer."""

DISK_MOVES_FACTOR: Final = 4
"""How much faster replicas move in plans with disks. These have more keys, and a power cut makes a
move begin again; it still has to end in the time that all plans allow."""

NODES: Final = (3, 3, 4, 5, 5, 6)
OUTCAST_RATE: Final = 0.5
OCCURRENCES_MAX: Final = 3
MOMENTS: Final = (2, 3, 4)
"""At how many moments of a run faults gather."""

SPREAD_S: Final = 0.8
"""Standard deviation of a fault's start around its moment, in seconds."""

FIRST_S: Final = 0.5
"""No fault begins earlier, so that the clients have started."""

LAST_S: Final = SAFETY_S - 0.5
MANY_REPLICAS: Final = 5
MANY_REPLICAS_SHARE: Final = 0.3
JSON_SHARE: Final = 0.1
LOAD_AT_ONE_SHARE: Final = 0.3
BATCH_LOAD_SHARE: Final = 0.3
TOUCH_LOAD_SHARE: Final = 0.4
MIXED_COUNTERS_SHARE: Final = 0.5
ONLY_REDIS_SHARE: Final = 0.5
GET_MANY_SHARE: Final = 0.2


def draw(seed: int, kinds: Sequence[str] = DEFAULT_KINDS, nodes: int = 0) -> Plan:
    """Return the plan of a seed, with only these kinds of faults.

    It has this number of nodes; with 0 the seed decides.
    """
    if tuple(kinds) == (FINITE_QUEUE,):
        return draw_queue_plan(seed, nodes)
    rng = random_stream(seed, "plan")
    is_only_ordered = ONLY_ORDERED in kinds
    small_size = rng.choice(ONLY_NODES if is_only_ordered else NODES)
    if not nodes and not is_only_ordered:
        nodes = large_size(seed)
    nodes = nodes or small_size
    names = tuple(f"n{number}" for number in range(1, nodes + 1))
    options = _options(random_stream(seed, "plan/options"), nodes)
    options |= _timers(random_stream(seed, "plan/timers"))
    probabilities = dict(LIKELY)
    if is_only_ordered:
        probabilities = dict.fromkeys(kinds, ONLY_KIND_RATE) | LIKELY | ONLY_LIKELY
    if is_large := nodes > SMALL_NODES_MAX:
        probabilities |= LARGE_LIKELY
        options["sync_interval_s"] = max(options["sync_interval_s"], LARGE_SYNC_S_MIN)
    spare_replicas = (min(options["replication_factor"], nodes) - 1) // 2
    enabled = tuple(
        kind
        for kind in kinds
        if random_stream(seed, f"plan/on/{kind}").random() < probabilities.get(kind, KIND_RATE)
    )
    enabled = _compatible(enabled, is_large=is_large) or (rng.choice(list(kinds)),)
    if "ring" in enabled:
        options["rebalance_rate"] = _pace(random_stream(seed, "plan/pace"))
    victim = ""
    if not NEEDS_DISKS.isdisjoint(enabled):
        victim = _add_disks(random_stream(seed, "plan/disk"), names, options)
    moments = [rng.uniform(FIRST_S, LAST_S - 2.0) for _ in range(rng.choice(MOMENTS))]
    steps = _steps(seed, enabled, names, moments, spare_replicas, victim)
    ended_nodes = list(dict.fromkeys(filter(None, (step.ends_for_good for step in steps))))
    outcast = None
    if rng.random() < OUTCAST_RATE and len(ended_nodes) < spare_replicas:
        node = rng.choice([name for name in names if name not in ended_nodes])
        outcast = Outcast(node=node, how=rng.choice(("isolate", "pause")))
    has_usual_loads = ALONE.isdisjoint(enabled)
    is_ordered = not WITH_ORDERED.isdisjoint(enabled)
    loads = _ordinary_loads(seed, enabled, options, is_large=is_large) if has_usual_loads else []
    if is_ordered:
        options["resp"] = RESP
        ordered = ordered_loads(
            random_stream(seed, "plan/ordered"), options, is_full=FULL_MEMORY in enabled
        )
        loads += _slower(ordered, ORDERED_BESIDE_SHARE) if loads else ordered
        # With two or three records in a message, thousands of pages miss the deadlines of a plan.
        probabilities["repair_does_little"] = probabilities["rebalancer_short_pages"] = 0.0
        probabilities["hint_queue_small_batches"] = 0.0
    if not has_usual_loads:
        options["sync_interval_s"] = max(options["sync_interval_s"], ALONE_SYNC_S_MIN)
    plan = Plan(
        seed=seed,
        nodes=nodes,
        options=options,
        kinds=enabled,
        loads=_numbered(loads),
        steps=steps,
        sites=_sites(seed, probabilities, is_ordered=is_ordered),
        outcast=outcast,
    )
    plan = _with_contention(plan, moments, may_have_redis="redis" in kinds)
    plan = _with_saturation(plan, moments)
    plan = _with_further_clients(_with_expiry(plan)) if has_usual_loads else plan
    plan = _with_own_limits(plan, may_have_redis="redis" in kinds)
    return _with_counts(_with_spare_memory(plan))


def _add_disks(rng: random.Random, names: Sequence[str], options: dict[str, Any]) -> str:
    """Set the options for nodes with disks. Return the only node that may lose its disk."""
    options["data_dir"] = "disk"
    victim = rng.choice(names)
    if rng.random() >= STRICT_SHARE:
        options["fsync_interval_s"] = 1.0
    if rate := options.get("rebalance_rate"):
        options["rebalance_rate"] = rate * DISK_MOVES_FACTOR
    return victim


def _with_counts(plan: Plan) -> Plan:
    """Add the clients that count elements, bits and keys to a plan that has a Redis port."""
    if "resp" not in plan.options or ONLY_ORDERED in plan.kinds:
        return plan
    return attrs.evolve(plan, loads=_numbered([*(load.options for load in plan.loads), COUNTING]))


def _compatible(enabled: tuple[str, ...], *, is_large: bool) -> tuple[str, ...]:
    """Leave out the kinds whose memory limits or trials do not fit the others."""
    may_set_limit = not is_large and WITH_ORDERED.isdisjoint(enabled)
    candidates = [kind for kind in OWN_LIMITS if kind in enabled] if may_set_limit else []
    limiting = candidates[:1]  # only one may set the limit
    left_out = {*OWN_LIMITS} - {*limiting}
    if limiting or FULL_MEMORY in enabled or ONLY_ORDERED in enabled:
        left_out |= {SPARE, LOCK_LINE, FRESH_CLIENTS}
    if ABSENCE in limiting:  # the trial needs a node to spare
        left_out |= {"ring", "crash"}
    return tuple(kind for kind in enabled if kind not in left_out)


def _with_own_limits(plan: Plan, *, may_have_redis: bool) -> Plan:
    """Give a plan with one of `OWN_LIMITS` its clients and its memory limit."""
    options = dict(plan.options)
    kinds = plan.kinds
    if DELETES in kinds:
        loads = deleting_loads(random_stream(plan.seed, "plan/deletes"), options)
    elif FULL_CACHE in kinds:
        options |= full_options(random_stream(plan.seed, "plan/full"))
        if rate := options.get("rebalance_rate"):
            options["rebalance_rate"] = rate * PAGE_MOVES_FACTOR
        loads = loads_beside_limit(may_evict=True)
    elif ABSENCE in kinds:
        options |= absence_options(random_stream(plan.seed, "plan/absence"))
        loads = loads_beside_limit(may_evict=False)
    else:
        return plan
    # `duplicate` may repeat whole frames between nodes, so it rules out further Redis clients.
    trial_has_redis = may_have_redis and DELETES not in kinds and "duplicate" not in kinds
    if "redis" in kinds or trial_has_redis:
        options["resp"] = RESP
    return attrs.evolve(plan, options=options, loads=_numbered(loads))


def _with_spare_memory(plan: Plan) -> Plan:
    """Give a plan of the kind `SPARE` a memory limit that it does not reach."""
    if SPARE not in plan.kinds:
        return plan
    rng = random_stream(plan.seed, "plan/spare")
    options = spare_options(rng, plan.options, is_ordered=ORDERED in plan.kinds)
    return attrs.evolve(plan, options={**plan.options, **options})


def _with_expiry(plan: Plan) -> Plan:
    """Add the clients of locks and of other keys that expire, after the usual loads."""
    loads = [load.options for load in plan.loads]
    if "data_dir" in plan.options:
        loads.append(TOKENS)
    if EXPIRY in plan.kinds:
        rng = random_stream(plan.seed, "plan/expiry")
        loads += expiring_loads(rng, has_redis="resp" in plan.options)
        steps = sorted([*plan.steps, renewals_step(rng, plan)], key=lambda step: step.at_s)
        plan = attrs.evolve(plan, steps=_numbered_steps(steps))
    return attrs.evolve(plan, loads=_numbered(loads))


def _with_further_clients(plan: Plan) -> Plan:
    """Add the clients of shared near caches and of fills to a plan that has these kinds."""
    loads = [load.options for load in plan.loads]
    if SHARED_CACHE in plan.kinds:
        loads += shared_loads(random_stream(plan.seed, "plan/shared"))
    if FILLS in plan.kinds:
        loads += filling_loads(random_stream(plan.seed, "plan/fills"))
    return attrs.evolve(plan, loads=_numbered(loads))


def _with_contention(plan: Plan, moments: Sequence[float], *, may_have_redis: bool) -> Plan:
    """Add uneven machines and bursts to a plan that has these kinds; its other loads slow down."""
    steps = list(plan.steps)
    if UNEVEN in plan.kinds:
        steps += uneven_steps(random_stream(plan.seed, "plan/uneven"))
    if BURST in plan.kinds and ALONE.isdisjoint(plan.kinds):
        rng = random_stream(plan.seed, "plan/bursts")
        # `duplicate` may repeat whole frames between nodes, so it rules out further Redis clients.
        if may_have_redis and "duplicate" not in plan.kinds:
            plan = attrs.evolve(plan, options={**plan.options, "resp": RESP})
        steps += burst_steps(rng, plan, moments)
        loads = _slower([dict(load.options) for load in plan.loads], BESIDE_BURSTS_SHARE)
        plan = attrs.evolve(plan, loads=_numbered(loads), steady_burst=steady_burst(rng, plan))
    return attrs.evolve(plan, steps=_numbered_steps(sorted(steps, key=lambda step: step.at_s)))


def _with_saturation(plan: Plan, moments: Sequence[float]) -> Plan:
    """Add slow processors and floods of calls to a plan that has this kind."""
    if SATURATION not in plan.kinds:
        return plan
    added = saturation_steps(random_stream(plan.seed, "plan/saturation"), plan, moments)
    steps = sorted([*plan.steps, *added], key=lambda step: step.at_s)
    return attrs.evolve(plan, steps=_numbered_steps(steps))


def _sites(seed: int, likely: dict[str, float], *, is_ordered: bool) -> tuple[str, ...]:
    rng = random_stream(seed, "plan/sites")
    sites = [site for site in SITES if rng.random() < likely.get(site, SITE_RATE)]
    if is_ordered and NO_LINK_LASTS.issubset(sites):
        sites.remove("link_closes_after_frame")
    return tuple(sites)


def _ordinary_loads(
    seed: int, enabled: Sequence[str], options: dict[str, Any], *, is_large: bool
) -> list[dict[str, Any]]:
    """Draw all clients but those of ordered databases, and add the options that they need."""
    loads = _loads(random_stream(seed, "plan/loads"))
    loads += _atomic(random_stream(seed, "plan/atomic")) or _mixed(
        random_stream(seed, "plan/mixed")
    )
    loads += _near(random_stream(seed, "plan/leases"))
    if "redis" in enabled:
        options["resp"] = RESP
        loads = _slower(loads, BESIDE_REDIS_SHARE) + _redis(random_stream(seed, "plan/redis"))
    if is_large:
        large = random_stream(seed, "plan/large")
        loads = _slower([large.choice(loads)], LARGE_LOAD_SHARE)
        loads += large_loads(large, has_redis="redis" in enabled)
    loads = _with_own_reads(random_stream(seed, "plan/readonly"), loads, options)
    if "data_dir" in options:
        loads = _slower(loads, DISK_LOAD_SHARE) + _cold(random_stream(seed, "plan/cold"))
    return loads


def _pace(rng: random.Random) -> int | None:
    """Draw how fast replicas move: mostly slowly, so that faults happen during a ring change."""
    slow = rng.choice((0, 300, 2_000))
    return None if rng.random() < UNPACED_SHARE else slow


def _options(rng: random.Random, nodes: int) -> dict[str, Any]:
    """Draw the options that all nodes share."""
    has_many_replicas = nodes >= MANY_REPLICAS and rng.random() < MANY_REPLICAS_SHARE
    return {
        "replication_factor": MANY_REPLICAS if has_many_replicas else 3,
        "virtual_nodes": 256,
        "codec": "json" if rng.random() < JSON_SHARE else "msgpack",
        "clock_offset_max_ms": rng.choice((100, 300, 500, 500, 2000)),
        "value_max_bytes": rng.choice((256, 1 << 20)),
        "hint_count_max": rng.choice((5, 1_000_000, 1_000_000, 1_000_000)),
    }


def _timers(rng: random.Random) -> dict[str, float]:
    """Draw intervals and lifetimes; with short ones, rare events happen several times in a run."""
    probe_interval_s = rng.choice((0.4, 1.0, 1.0))
    return {
        "hint_ttl_s": rng.choice((2.0, 3 * 3600.0, 3 * 3600.0)),
        "probe_interval_s": probe_interval_s,
        "probe_timeout_s": probe_interval_s / 2,
        "sync_interval_s": rng.choice((1.0, 3.0, 10.0)),
    }


def _slower(loads: Sequence[dict[str, Any]], share: float) -> list[dict[str, Any]]:
    return [load | {"rate": max(round(load["rate"] * share), 1)} for load in loads]


def _numbered(loads: Sequence[Mapping[str, Any]]) -> tuple[Load, ...]:
    return tuple(Load(number=number, options=each) for number, each in enumerate(loads, 1))


def _loads(rng: random.Random) -> list[dict[str, Any]]:
    """Draw a load that reads and writes a few hot keys, and often others on the same keys."""
    values_never_end = rng.random() < LASTING_SHARE
    loads = [
        {
            "clients": rng.randint(3, 5),
            "keys": rng.choice((3, 8, 20, 40)),
            "rate": rng.randint(50, 90),
            "mix": _mix(rng) | ({} if values_never_end else _ends(rng)),
            "levels": rng.choice((("QUORUM",), ("QUORUM",), ("QUORUM", "ALL"))),
            "ttl_s": (round(rng.uniform(0.3, 1.0), 1), round(rng.uniform(1.0, 8.0), 1)),
            "timeout_s": round(rng.uniform(0.3, 2.5), 1),
        }
    ]
    if rng.random() < LOAD_AT_ONE_SHARE:
        loads.append(loads[0] | {"clients": 2, "rate": 20, "levels": ("ONE", "ONE+QUORUM")})
    if rng.random() < BATCH_LOAD_SHARE:
        batches = {"get_many": 3, "set_many": 2} | ({} if values_never_end else {"delete_many": 1})
        loads.append(loads[0] | {"clients": 2, "rate": 10, "mix": batches, "batch": (2, 6)})
    if not values_never_end and rng.random() < TOUCH_LOAD_SHARE:
        loads += _touched(rng, loads[0])
    return loads


def _atomic(rng: random.Random) -> list[dict[str, Any]]:
    """Draw, often, clients that compete for very few keys at level LINEARIZABLE."""
    if rng.random() >= ATOMIC_SHARE:
        return []
    mix = {"get": rng.randint(2, 6), "replace": rng.randint(1, 6), "incr": rng.randint(1, 4)}
    more = {"set": 0.5, "add": 0.5, "delete": 0.5, "touch": 0.2, "set_ttl": 0.2, "get_many": 0.2}
    mix |= {action: rng.randint(1, 2) for action, share in more.items() if rng.random() < share}
    load = {
        "clients": rng.randint(3, 6),
        "keys": rng.choice((1, 2, 5)),
        "rate": rng.randint(40, 80),
        "mix": mix,
        "levels": ("LINEARIZABLE",),
        "ttl_s": (0.5, 4.0),
        "timeout_s": round(rng.uniform(0.3, 2.5), 1),
    }
    return [load]


def _mixed(rng: random.Random) -> list[dict[str, Any]]:
    """Draw ordinary and atomic operations on the same few keys, which hold texts or counters.

    The first atomic operation on a key is the riskiest one, so there are new keys again and again.
    """
    mix = {"get": rng.randint(4, 8), "set": rng.randint(1, 4)}
    shares = {
        "add": 0.6, "replace": 0.5, "delete": 0.6, "expire": 0.5, "touch": 0.3, "set_ttl": 0.4,
        "get_many": 0.2, "set_many": 0.2, "delete_many": 0.1,
    }  # fmt: skip
    mix |= {kind: rng.randint(1, 2) for kind, share in shares.items() if rng.random() < share}
    if rng.random() < MIXED_COUNTERS_SHARE:
        mix["incr"] = rng.randint(2, 5)
    load = {
        "clients": rng.randint(3, 6),
        "keys": rng.choice((1, 2, 5)),
        "key_prefix": "m",
        "fresh_s": rng.choice((0.0, 0.3, 1.0)),
        "rate": rng.randint(40, 80),
        "mix": mix,
        "levels": rng.choice(MIXED_LEVELS),
        "ttl_s": (0.5, 4.0),
        "timeout_s": round(rng.uniform(0.3, 2.5), 1),
        "mixed": True,
    }
    return [load]


def _near(rng: random.Random) -> list[dict[str, Any]]:
    """Draw, sometimes, clients with a near cache that perform several operations at a time.

    They have keys of their own, for which absence proves as much as a value.
    """
    if rng.random() >= NEAR_SHARE:
        return []
    load = {
        "clients": rng.randint(2, 3),
        "tasks": rng.randint(2, 4),
        "keys": rng.choice((1, 3, 6)),
        "key_prefix": "near",
        "rate": rng.randint(40, 80),
        "mix": {"get": 12, "get_many": 1, "set": 3, "delete": rng.randint(0, 2), "set_ttl": 1},
        "levels": rng.choice((("QUORUM",), ("QUORUM", "ALL"))),
        "ttl_s": (0.3, 3.0),
        "timeout_s": round(rng.uniform(0.3, 1.0), 1),
        "near_s": rng.choice((0.2, 1.0, 5.0)),
    }
    return [load]


def _redis(rng: random.Random) -> list[dict[str, Any]]:
    """Draw Redis clients and subscribers. Python clients may use their keys, too."""
    mix = {"get": rng.randint(2, 5), "set": rng.randint(1, 3), "replace": rng.randint(1, 4)}
    shares = {
        "add": 0.6, "delete": 0.6, "expire": 0.3, "set_ttl": 0.3, "incr": 0.5, "get_many": 0.6,
        "set_many": 0.7, "delete_many": 0.3,
    }  # fmt: skip
    mix |= {kind: rng.randint(1, 3) for kind, share in shares.items() if rng.random() < share}
    keys = {
        "keys": rng.choice((2, 3, 6)),
        "key_prefix": "r",
        "fresh_s": rng.choice((0.0, 0.5, 2.0)),
        "ttl_s": (0.05, 2.0),
        "mixed": True,
    }
    load = keys | {
        "redis": True,
        "clients": rng.randint(3, 5),
        "subscribers": rng.randint(0, 3),
        "rate": rng.randint(40, 60),
        "mix": mix,
        "levels": ("QUORUM+LINEARIZABLE",),
        "batch": (2, 3),
        "timeout_s": rng.choice((0.5, 2.0, 6.0)),
    }
    loads = [load]
    if "incr" not in mix and rng.random() >= ONLY_REDIS_SHARE:
        loads.append(keys | {"clients": 2, "rate": 10, "levels": ("QUORUM",)})
    if rng.random() < CROWD_SHARE:
        crowd = {"clients": 24, "keys": 12, "key_prefix": "crowd", "rate": 24, "burst_s": 1.0}
        plain = {"redis": True, "mix": {"get": 1, "set": 1}, "levels": ("QUORUM",)}
        loads.append(crowd | plain | {"timeout_s": 2.5})
    return loads


def _with_own_reads(
    rng: random.Random, loads: list[dict[str, Any]], options: dict[str, Any]
) -> list[dict[str, Any]]:
    """Often let Redis clients read the replica of their node, by a command or by an option.

    Some get keys that change slowly, since nodes do not answer from a replica that has just
    changed.
    """
    if "resp" not in options:
        return loads
    if rng.random() < READ_AT_ONE_SHARE:
        options["read_consistency"] = Level.ONE
    if rng.random() >= READONLY_SHARE:
        return loads
    calm = {
        "redis": True,
        "clients": 3,
        "keys": 5,
        "key_prefix": "own",
        "fresh_s": rng.choice((0.0, 4.0)),
        "mixed": True,
        "rate": 20,
        "mix": {"get": 8, "set": 2, "delete": 1, rng.choice(("replace", "incr")): 2},
        "levels": ("QUORUM+LINEARIZABLE",),
    }
    return [load | {"readonly": True} if "redis" in load else load for load in (*loads, calm)]


def _cold(rng: random.Random) -> list[dict[str, Any]]:
    """Draw clients whose keys are rarely written again, so that a lost write stays visible."""
    load = {
        "clients": 2,
        "keys": 60,
        "key_prefix": "cold",
        "rate": 15,
        "mix": {"get": 1, "set": 4, "delete": 1, "set_ttl": 1},
        "levels": (rng.choice(("QUORUM", "QUORUM", "QUORUM+LINEARIZABLE")),),
        "ttl_s": (1800.0, 3600.0),
        "mixed": True,
    }
    return [load]


def _touched(rng: random.Random, load: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Draw clients whose keys expire soon, and others that touch these keys to prolong them."""
    keys = {"key_prefix": "t", "keys": rng.choice((10, 20)), "clients": 2}
    short = {"ttl_s": (0.5, 1.5), "rate": 10, "mix": {"set_ttl": 2, "get": 1}}
    long = {"ttl_s": (3.0, 8.0), "rate": 25, "mix": {"touch": 2, "get": 3}}
    return [{**load, **keys, **short}, {**load, **keys, **long}]


def _mix(rng: random.Random) -> dict[str, int]:
    mix = {"get": rng.randint(3, 8), "set": rng.randint(1, 8)}
    if rng.random() < GET_MANY_SHARE:
        mix["get_many"] = rng.randint(1, 2)
    return mix


def _ends(rng: random.Random) -> dict[str, int]:
    """Draw at least one kind of operation that ends values."""
    shares = {"delete": 0.8, "set_ttl": 0.4, "touch": 0.3}
    drawn = [action for action, share in shares.items() if rng.random() < share]
    return {action: rng.randint(1, 3) for action in drawn or ["delete"]}


def _steps(
    seed: int,
    enabled: Sequence[str],
    names: tuple[str, ...],
    moments: Sequence[float],
    spare: int,
    victim: str,
) -> tuple[PlanStep, ...]:
    """Return the steps of all kinds in order of time. At most `spare` nodes end for good."""
    steps: list[PlanStep] = []
    ended_nodes: list[object] = []
    skewed: list[object] = []
    has_redis = "redis" in enabled or not WITH_ORDERED.isdisjoint(enabled)
    for kind in enabled:
        rng = random_stream(seed, f"plan/kind/{kind}")
        scene = Scene(rng=rng, names=names, victim=victim, has_redis=has_redis)
        for _ in range(rng.randint(1, OUTAGES_MAX if kind == "outage" else OCCURRENCES_MAX)):
            at_s = rng.choice(moments) + rng.gauss(0.0, SPREAD_S)
            for draft in KINDS[kind](scene):
                node = next(iter(draft.subjects), "")
                if draft.method in ENDS_A_NODE and not draft.undo:
                    if node in ended_nodes or len(ended_nodes) >= spare:
                        continue
                    ended_nodes.append(node)
                elif draft.method == "skew":
                    if node in skewed:
                        continue  # several errors of one clock would add up
                    skewed.append(node)
                begin_s = round(min(max(at_s + draft.at_s, FIRST_S), LAST_S), 2)
                steps.append(attrs.evolve(draft, at_s=begin_s))
    return _numbered_steps(sorted(steps, key=lambda step: step.at_s))


def _numbered_steps(steps: Iterable[PlanStep]) -> tuple[PlanStep, ...]:
    return tuple(attrs.evolve(step, number=number) for number, step in enumerate(steps, 1))
