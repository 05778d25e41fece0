"""The members of public classes that only HyperCache itself uses, which the reference omits."""

INTERNAL_MEMBERS = {
    "cluster.client.Consistency": {"needed"},
    "cluster.client.Near": {"absent_s", "of"},
    "cluster.launch.NodeProcess": {"free_ports"},
    "chaos.world.World": {
        "at_rest", "begins_readonly", "calls_so_far", "checked_ports", "clock_error_ms",
        "checks_pop_order", "clocks_apart_s", "fault_rows", "redis_ports",
        "confirmed", "connect", "demand_transactions", "differing_leaves", "doubts",
        "event", "event_over", "evictions", "found", "has_disks", "has_redis", "end_waits",
        "held_rows", "led_databases", "majority_crashes", "may_evict", "members", "memory_samples",
        "moment_s", "node", "node_failed", "ordered_client", "planned", "product_failed",
        "recorded", "redis_link", "redis_servers", "rings_apart", "samples", "select", "sessions",
        "slowness", "sync_interval_s", "take_evictions", "take_samples", "traces", "traffic",
        "why_unwell",
    },
    "actors.ActorSystem": {
        "cell", "delayed_actors", "forget", "make_cell", "make_group", "new_id", "stop_deadline",
        "timers",
    },
    "actors.DeadLetters": {"add"},
    "actors.Reply": {
        "asked_at", "chain", "end", "message_id", "stop", "taken", "type_name", "wait",
    },
    "actors.Restart": {"follows"},
    "actors.TraceLog": {
        "add", "append", "bind_clock", "clock_check", "correct_clock", "has_sink", "hops", "kept",
        "keys", "new_id", "next_seq", "vocabulary",
    },
    "actors.testing.StuckDetector": {"before_io_wait"},
    "actors.testing.VirtualClock": {
        "alarm", "before_io_wait", "deadline_to_sleep_time", "extend_horizon", "failure", "follow",
        "guard", "interrupt", "interrupted", "skip", "start_clock",
    },
    "actors.tracing.TraceWriter": {"sink"},
}  # fmt: skip
