"""Points the imports in a release's tests at private modules that have moved since."""

import re

MOVED = {
    "3d62ef34": {
        "chaos._selftest.failure_matrix.failures": "chaos._selftest.failure_matrix.failures",
        "chaos.history.memory_samples": "chaos.history.memory_samples",
        "chaos.runner.pool": "chaos.runner.pool",
        "chaos._selftest.failure_matrix": "chaos._selftest.failure_matrix",
        "chaos._selftest.swarm": "chaos._selftest.swarm",
        "chaos._selftest.explore": "chaos._selftest.explore",
        "chaos._selftest.availability": "chaos._selftest.availability",
        "chaos.checkers.guarantees": "chaos.checkers.guarantees",
        "chaos.world.allowed_loss": "chaos.world.allowed_loss",
        "cluster.core.ring_automation": "cluster.core.ring_automation",
        "cluster.services.ring_automation": "cluster.services.ring_automation",
        "cluster.core.scheduling.fair_queue": "cluster.core.scheduling.fair_queue",
        "cluster.core.scheduling.shared_capacity": "cluster.core.scheduling.shared_capacity",
        "cluster.core.scheduling.usage": "cluster.core.scheduling.usage",
        "cluster.gateway.scheduling.turns": "cluster.gateway.scheduling.turns",
        "cluster.gateway.scheduling.arrivals": "cluster.gateway.scheduling.arrivals",
        "cluster.gateway.scheduling.buffer_limit": "cluster.gateway.scheduling.buffer_limit",
        "cluster.core.identity.weak_tokens": "cluster.core.identity.weak_tokens",
        "cluster.client.machine.probing": "cluster.client.machine.probing",
        "cluster.client.methods.loading.loader_election": (
            "cluster.client.methods.loading.loader_election"
        ),
        "cluster.client.methods.loading.uncacheable": (
            "cluster.client.methods.loading.uncacheable"
        ),
        "cluster.services.subscriptions": "cluster.services.subscriptions",
        "cluster.core.messages.invalidations": "cluster.core.messages.invalidations",
        "cluster.redis.port.fast_path": "cluster.redis.port.fast_path",
        "cluster.redis.core.ordered.leading.prefetch": (
            "cluster.redis.core.ordered.leading.prefetch"
        ),
        "cluster.redis.core.ordered.sending.disconnects": (
            "cluster.redis.core.ordered.sending.disconnects"
        ),
        "cluster.redis.core.ordered.consumer_activity": (
            "cluster.redis.core.ordered.consumer_activity"
        ),
        "cluster.redis.core.ordered.chunking": "cluster.redis.core.ordered.chunking",
        "cluster.core.replicator.requests.components": (
            "cluster.core.replicator.requests.components"
        ),
        "cluster.core.replicator.replication.full_replica": (
            "cluster.core.replicator.replication.full_replica"
        ),
        "cluster.core.replicator.paxos.seal_limit": "cluster.core.replicator.paxos.seal_limit",
        "cluster.core.replicator.own_replicas": "cluster.core.replicator.own_replicas",
        "cluster.core.journal.startup_state": "cluster.core.journal.startup_state",
        "cluster.core.types": "cluster.core.types",
        "cluster.bench.nodes.throttled_node": "cluster.bench.nodes.throttled_node",
        "cluster.bench.nodes.client_impact": "cluster.bench.nodes.client_impact",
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
