"""Points the imports in a release's tests at private modules that have moved since."""

import re

MOVED = {
    "3d62ef34": {
        "chaos.table.illnesses": "chaos.table.failures",
        "chaos.checkers.usefulness.memory_samples": "chaos.history.memory_samples",
        "chaos.swarm.pool": "chaos.runner.pool",
        "chaos.table": "chaos._selftest.failure_matrix",
        "chaos.swarm": "chaos._selftest.swarm",
        "chaos.explore": "chaos._selftest.explore",
        "chaos.checkers.usefulness": "chaos._selftest.availability",
        "chaos.checkers.promises": "chaos.checkers.guarantees",
        "chaos.world.forgetting": "chaos.world.allowed_loss",
        "cluster.core.ring_tenders": "cluster.core.ring_automation",
        "cluster.services.ring_tenders": "cluster.services.ring_automation",
        "cluster.core.identity.fair_line": "cluster.core.scheduling.fair_queue",
        "cluster.core.identity.shared_capacity": "cluster.core.scheduling.shared_capacity",
        "cluster.core.identity.usage": "cluster.core.scheduling.usage",
        "cluster.gateway.access.turns": "cluster.gateway.scheduling.turns",
        "cluster.gateway.access.arrivals": "cluster.gateway.scheduling.arrivals",
        "cluster.gateway.access.buffer_limit": "cluster.gateway.scheduling.buffer_limit",
        "cluster.core.identity.common_words": "cluster.core.identity.weak_tokens",
        "cluster.client.machine.silence": "cluster.client.machine.probing",
        "cluster.client.methods.loading.turns": "cluster.client.methods.loading.loader_election",
        "cluster.client.methods.loading.unkept_notes": "cluster.client.methods.loading.uncacheable",
        "cluster.services.following": "cluster.services.subscriptions",
        "cluster.core.messages.following": "cluster.core.messages.invalidations",
        "cluster.redis.port.lone_commands": "cluster.redis.port.fast_path",
        "cluster.redis.core.ordered.leading.foresight": (
            "cluster.redis.core.ordered.leading.prefetch"
        ),
        "cluster.redis.core.ordered.sending.roll_calls": (
            "cluster.redis.core.ordered.sending.disconnects"
        ),
        "cluster.redis.core.ordered.visits": "cluster.redis.core.ordered.consumer_activity",
        "cluster.redis.core.ordered.parts": "cluster.redis.core.ordered.chunking",
        "cluster.core.replicator.requests.parts": "cluster.core.replicator.requests.components",
        "cluster.core.replicator.replication.room_elsewhere": (
            "cluster.core.replicator.replication.full_replica"
        ),
        "cluster.core.replicator.paxos.sealing_places": "cluster.core.replicator.paxos.seal_limit",
        "cluster.core.replicator.common.own_replicas": "cluster.core.replicator.own_replicas",
        "cluster.core.journal.found": "cluster.core.journal.startup_state",
        "cluster.bench.nodes.brake": "cluster.bench.nodes.throttled_node",
        "cluster.bench.nodes.noticed": "cluster.bench.nodes.client_impact",
        "cluster.core.values": "cluster.core.types",
    },
}
"""For each release, the old and new names, in the order in which they are replaced."""


def with_new_imports(source, release):
    """Return the source of a test with today's module names."""
    for old, new in MOVED.get(release, {}).items():
        old_package, _, old_name = old.rpartition(".")
        package, _, name = new.rpartition(".")
        source = re.sub(rf"(?<![\w.]){re.escape(old)}\b", new, source)
        source = source.replace(
            f"from {old_package} import {old_name}\n",
            f"from {package} import {name} as {old_name}\n",
        )
    return source
