"""The parts of the API that the reference describes in full. Rarely used ones get one line."""

MAIN_CLASSES = {"Cache", "CachedFunction", "RateLimit"}
"""Each of their methods has a section. The methods of other classes form a list."""

MAIN_NAMES = {
    "actors": (
        "Behaviour", "Request", "Context", "Ref", "Reply", "Outcome", "ActorSystem", "ChildSpec",
        "SupervisorSpec", "Strategy", "Restart", "MailboxSpec", "Overflow", "TraceLog",
    ),
    "actors.introspection": (),
    "actors.testing": ("Harness", "run_virtual", "running", "virtual"),
    "actors.tracing": ("Kind", "TraceWriter"),
    "chaos.world": ("World", "Worker", "Period"),
    "cluster.launch": ("launch_cluster",),
    "cluster.local": ("node", "nodes", "shared", "ThreadNode", "ThreadCluster", "SharedNode"),
}  # fmt: skip
"""The names that have a section. In a module that is not listed, all do."""

MAIN_METHODS = {
    "ActorSystem": ("run", "stop", "ref", "crash", "introspect"),
    "Context": (
        "answer", "answer_later", "fail", "ask", "tell", "lookup", "set_timer", "cancel_timer",
        "start_task", "start_child", "stop_child", "stop", "watch",
    ),
    "Harness": ("start", "deliver", "request", "on_ask", "advance", "finish_task", "take_told"),
    "TraceLog": ("where",),
    "World": (
        "run_workers", "run_worker", "start_worker", "at_worker_exit", "cache", "random_faults",
        "allow_real", "pause", "resume", "crash", "restart", "isolate", "heal", "fail_over",
        "evict", "fill_memory", "sleep", "now_s", "change", "settle",
    ),
}  # fmt: skip
"""The methods that most users need. In a class that is not listed, all are described in full."""

FAULTS = {
    "World": (
        "blackhole", "bridge", "clog", "corrupt", "cut", "delay", "drop", "duplicate", "partition",
        "reorder", "slow_link", "busy_nodes", "lag", "limit_cpu", "stop_node", "power_cut",
        "outage", "crash_actor", "fill_mailbox", "freeze_actor", "slow_actor", "clone", "full_disk",
        "hang_disk", "lose_disk", "slow_disk", "copy_disk", "replace_disk", "restore_disk",
        "limit_disk",
    ),
}  # fmt: skip
"""The methods that docs/chaos/faults.md describes, so that their signatures are enough."""
