"""Commands use only topics that the permissions in docs/reference/access.md cover."""

import attrs
import pytest

from cluster.core.identity.identity import ALL_SCOPES, Scope
from cluster.errors import InvalidValue
from cluster.gateway.access.permissions import permission_of_topic
from tests.cli.commands.test_survey import three_nodes
from tests.cli.kit.fake_shell import World

READ = frozenset({Scope.READ})
NEEDS = {
    "status": frozenset(),
    "ring": frozenset(),
    "doctor": frozenset(),
    "keys": READ,
    "sync": ALL_SCOPES,
    "drain n1": ALL_SCOPES,
    "plan leave n1": ALL_SCOPES,
    "acknowledge-loss": ALL_SCOPES,
    "cancel": ALL_SCOPES,
    "story": frozenset({Scope.ADMIN}),
    "actors": frozenset({Scope.ADMIN}),
    "actors n1 hint_queue": frozenset({Scope.ADMIN}),
}
"""The scopes of commands that inspect or change the cluster. Data commands need those of
requests.
"""


@attrs.define
class Noting(World):
    """Records the requests to nodes."""

    topics: set = attrs.field(factory=set)

    async def ask(self, address, topic, arguments, timeout_s, *, node_id=""):
        self.topics.add(topic)
        return await super().ask(address, topic, arguments, timeout_s, node_id=node_id)


@pytest.mark.parametrize("command", NEEDS)
async def test_a_command_needs_no_other_scopes(command):
    world = Noting(nodes=three_nodes(n1=["a"]).nodes, environment={"HYPERCACHE_TARGET": "n1:1"})
    for topics in world.nodes.values():
        topics.update(
            dict.fromkeys(("sync", "drain", "plan", "cancel", "story"), InvalidValue("no"))
        )
        topics["acknowledge_loss"] = InvalidValue("no")
        topics["actors"] = topics["actor"] = InvalidValue("no")
        topics["status"]["boot"] = 5
    await world.run(*command.split())
    assert world.topics
    needed = {scope for topic in world.topics for scope in permission_of_topic(topic).scopes}
    assert needed <= NEEDS[command]
