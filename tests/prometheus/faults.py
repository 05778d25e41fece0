"""What nodes report when they are well, and a fault for each alert, as series for `promtool`.

Each fault has a cluster of its own, so that one run plays them all.

Values are in the notation of `promtool`: `5` stays, `0+5` rises by 5 every minute.
"""

from tests.management.diagnosis.test_load_checks import LOADS

WELL = 90
"""Minutes before the faults begin."""
LONGEST = 45
"""Minutes until the last alert fires, except those that take a day."""
DAY = 24 * 60
STEP_OF_DAYS = 30
"""Minutes between two samples where alerts take a day."""
NODES = ("n1:8946", "n2:8946", "n3:8946")
ENDS_S = 400 * 86_400
STATES = ("alive", "unreachable", "suspect", "dead", "left")
LOOP_LAG = 'loop_lag_seconds_bucket{le="%s"}'

HEALTHY = {
    "up": "1",
    "partitions_without_quorum": "0",
    'operations_total{op="get",level="QUORUM",outcome="ok"}': "0+6000",
    'requests_shed_total{port="redis"}': "0",
    "busy_seconds_total": "0+20",
    "memory_limit_bytes": "500",
    "resident_memory_bytes": "750",
    "container_memory_bytes": "1000",
    "possible_data_loss_total": "0",
    "possible_data_loss_from_timestamp_seconds": "0",
    "possible_data_loss_until_timestamp_seconds": "0",
    "full_refusals_total": "0",
    "ring_conflicts_total": "0",
    "journal_behind_seconds": "1",
    "disk_needed_bytes": "790",
    "disk_usable_bytes": "1000",
    "ring_epoch": "3",
    "ring_members": "3",
    "partitions_warming": "0",
    "partitions_unsynced": "0",
    "transfer_pages_total": "70",
    **{f'members{{state="{state}"}}': "2" if state == "alive" else "0" for state in STATES},
    LOOP_LAG % "0.01": "0+60",
    LOOP_LAG % "0.07": "0+60",
    LOOP_LAG % "+Inf": "0+60",
    "refutations_total": "0",
    "hints_oldest_age_seconds": "0",
    "repair_gap_seconds": "20",
    "evicted_total": "0+5",
    "state_bytes": "490",
    "state_limit_bytes": "1000",
    "records": "100000",
    **{f'connections{{kind="{kind}"}}': "20" for kind in ("client", "http", "peer")},
    **{f'connections_max{{kind="{kind}"}}': "256" for kind in ("client", "http", "peer")},
    "clock_offset_seconds": "0.01",
    "certificate_expiry_timestamp_seconds": f"{ENDS_S}",
    "open": "0",
    "lenient": "0",
}
"""By series, without `hypercache_dist_`: the value of each node, for as long as a test lasts."""


ONE_NODE = {"instance": NODES[0]}
CLUSTER = {}
NO_TARGETS = {"up": "_"}
"""The one fault that all nodes have: their series end."""

FAULTS = {
    "HyperCacheKeysUnavailable": ({"partitions_without_quorum": "341"}, 3, CLUSTER),
    "HyperCacheRequestsFail": (
        {'quorum_failures_total{op="get",level="QUORUM"}': "0+500"},
        5,
        CLUSTER,
    ),
    "HyperCacheOverloaded": ({'requests_shed_total{port="redis"}': "0+600"}, 5, ONE_NODE),
    "HyperCacheDataLoss": (
        {
            "possible_data_loss_total": "12",
            "possible_data_loss_from_timestamp_seconds": "60",
            "possible_data_loss_until_timestamp_seconds": "90",
        },
        1,
        ONE_NODE,
    ),
    "HyperCacheWritesRefused": ({"full_refusals_total": "0+60"}, 5, CLUSTER),
    "HyperCacheNodeDown": ({"up": "0"}, 5, ONE_NODE),
    "HyperCacheNodeGone": ({"ring_members": "4"}, 3, CLUSTER),
    "HyperCacheClusterGone": (NO_TARGETS, 8, CLUSTER),
    "HyperCacheRingConflict": ({"ring_conflicts_total": "0+2"}, 3, ONE_NODE),
    "HyperCacheDiskBehind": ({"journal_behind_seconds": "40+60"}, 4, ONE_NODE),
    "HyperCacheDatabaseHalted": (
        {'ordered_halted{database="16"}': "1"},
        1,
        ONE_NODE | {"database": "16"},
    ),
    "HyperCacheRowsDiffer": (
        {'ordered_difference_timestamp_seconds{database="16",owner="n2"}': "90"},
        1,
        ONE_NODE | {"database": "16", "owner": "n2"},
    ),
    "HyperCacheQueueStalled": ({'incidents_total{kind="stalled_queue"}': "0+12"}, 7, CLUSTER),
    "HyperCacheQueueFlushed": ({'incidents_total{kind="flushed_queue"}': "1"}, 1, CLUSTER),
    "HyperCacheLockTimeouts": ({'incidents_total{kind="lock_timeout"}': "0+3"}, 12, CLUSTER),
    "HyperCacheLongScript": ({'incidents_total{kind="long_script"}': "4"}, 1, CLUSTER),
    "HyperCacheNoRing": ({"ring_epoch": "0"}, 7, ONE_NODE),
    "HyperCacheCopiesStuck": ({"partitions_warming": "300"}, 5, ONE_NODE),
    "HyperCacheLinkDown": ({'members{state="unreachable"}': "1"}, 7, ONE_NODE),
    "HyperCacheActorUnhealthy": (
        {
            'unhealthy_actor_wait_seconds{actor="peers",problem="stuck",last_crash="none"}': "9",
            'unhealthy_actor_messages{actor="peers"}': "7",
        },
        3,
        ONE_NODE | {"actor": "peers", "problem": "stuck", "last_crash": "none"},
    ),
    "HyperCacheNodeSlow": ({LOOP_LAG % "0.01": "0+5"}, 20, ONE_NODE),
    "HyperCacheNoHeadroom": ({"busy_seconds_total": "0+54"}, 22, CLUSTER),
    "HyperCacheContainerFull": ({"memory_limit_bytes": "0"}, 7, ONE_NODE),
    "HyperCacheDiskFilling": ({"disk_needed_bytes": "810"}, 3, ONE_NODE),
    "HyperCacheNodeSuspected": ({"refutations_total": "0+1"}, 12, ONE_NODE),
    "HyperCacheHintsStuck": ({"hints_oldest_age_seconds": "0+60"}, 30, ONE_NODE),
    "HyperCacheCopiesNotCompared": ({"repair_gap_seconds": "20+60"}, 25, ONE_NODE),
    "HyperCacheEvictions": ({"evicted_total": "0+1000"}, 45, CLUSTER),
    "HyperCacheStateGrows": ({"state_bytes": "510"}, 7, ONE_NODE),
    "HyperCacheConnectionsFull": (
        {'connections{kind="client"}': "250"},
        7,
        ONE_NODE | {"kind": "client"},
    ),
    "HyperCacheClockOff": ({"clock_offset_seconds": "-0.4"}, 7, ONE_NODE),
    "HyperCacheCertificateExpires": (
        {"certificate_expiry_timestamp_seconds": f"{5 * 86_400}"},
        3,
        ONE_NODE,
    ),
    "HyperCacheUnprotected": ({"open": "1"}, DAY, ONE_NODE),
    "HyperCacheBackupMissing": (
        {"backup_max_age_seconds": "600", "backup_timestamp_seconds": f"{60 * WELL}"},
        11,
        CLUSTER,
    ),
}
"""By alert: the series that differ at the first node, after how many minutes the alert fires, and
the labels that say where, besides the job."""

EXPANDED = {
    "HyperCacheActorUnhealthy": {
        "description": "peers: stuck, mailbox 7, oldest message 9 s, last crash: none"
    },
    "HyperCacheDataLoss": {
        "description": "Writes may be lost if they were made from 1970-01-01 00:01:00 +0000 UTC "
        "to 1970-01-01 00:01:30 +0000 UTC"
    },
}
"""By alert: the annotations that are templates, as they read during its fault."""


def job_of(alert):
    """The scrape job of the cluster with the fault of this alert."""
    return f"hypercache-{alert}"


def named(series, job, node):
    """The full name of a series of a node."""
    name, _, labels = series.partition("{")
    prefix = "" if name == "up" else "hypercache_dist_"
    return f'{prefix}{name}{{job="{job}",instance="{node}",{labels or "}"}'


def input_series(job, fault, minutes, step):
    """All series of a cluster whose first node gets this fault, for as long as that lasts."""
    before = {x: "_" if x.startswith("unhealthy") else "0" for x in fault}  # "_" is no sample
    return [
        {
            "series": named(series, job, node),
            "values": f"{well}x{WELL // step - 1} {then}x{minutes // step}",
        }
        for node in NODES
        for series, well in (before | HEALTHY).items()
        for then in [fault.get(series, well) if node == NODES[0] or fault is NO_TARGETS else well]
    ]


def play(rules, faults, minutes, step):
    """What `promtool` plays: each alert fires in time, and only for the cluster with its fault."""
    checks = []
    for rule in rules:
        name = rule["alert"]
        fired = []
        if name in faults:
            _, after, where = faults[name]
            labels = rule["labels"] | where | {"job": job_of(name)}
            annotations = rule["annotations"] | EXPANDED.get(name, {})
            fired = [{"exp_labels": labels, "exp_annotations": annotations}]
            checks.append((after, name, fired))
        checks += [(-step, name, []), (minutes, name, fired)]
    clusters = {"": {}} | {name: fault for name, (fault, _, _) in faults.items()}
    return {
        "evaluation_interval": f"{step}m",
        "tests": [
            {
                "interval": f"{step}m",
                "input_series": [
                    series
                    for name, fault in clusters.items()
                    for series in input_series(job_of(name), fault, minutes, step)
                ],
                "alert_rule_test": [
                    {"eval_time": f"{WELL + after}m", "alertname": name, "exp_alerts": fired}
                    for after, name, fired in checks
                ],
            }
        ],
    }


def play_loads(rules):
    """Clusters of several sizes and loads: the alert about headroom agrees with the doctor."""
    [rule] = [each for each in rules if each["alert"] == "HyperCacheNoHeadroom"]
    series = []
    fired = []
    for number, (word, loads) in enumerate(LOADS):
        job = job_of(number)
        for node, busy in enumerate(loads):
            series.append({"series": named("records", job, node), "values": "1000x30"})
            if busy is not None:
                name = named("busy_seconds_total", job, node)
                series.append({"series": name, "values": f"0+{60 * busy:g}x30"})
        if word != "ok":
            labels = rule["labels"] | {"job": job}
            fired.append({"exp_labels": labels, "exp_annotations": rule["annotations"]})
    check = {"eval_time": "30m", "alertname": rule["alert"], "exp_alerts": fired}
    return {"tests": [{"interval": "1m", "input_series": series, "alert_rule_test": [check]}]}


def plays(rules):
    """All faults: those whose alerts fire within the hour, those that take a day, and loads."""
    days = {name: fault for name, fault in FAULTS.items() if fault[1] >= DAY}
    soon = {name: fault for name, fault in FAULTS.items() if name not in days}
    return play(rules, soon, LONGEST, 1), play(rules, days, DAY, STEP_OF_DAYS), play_loads(rules)
