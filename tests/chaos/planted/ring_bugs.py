"""Rules of ring changes, each left out: the checkers must find the consequences.

Each is a context manager that patches the product for the length of a block, in this process.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

import attrs

from cluster.core.owners import voting_replicas
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.local_replicas import Replicas, carry_over
from cluster.core.rebalancer.pulls import Pulls
from cluster.core.rebalancer.wanted import Pulled, WantedPartitions
from cluster.core.replicator.recovery.loaded_replicas import LoadedReplicas
from cluster.core.replicator.requests.replica import Replica
from cluster.core.types import Level


@contextmanager
def no_owner_pulls() -> Iterator[None]:
    """A target owner reports at once that it has all records."""
    original = voting_replicas.begin

    def begin(node: Any, view: Any) -> Replicas:
        return attrs.evolve(original(node, view), unpulled=0)

    def patched(*arguments: Any) -> tuple[Replicas, int]:
        replicas, dropped = carry_over(*arguments)
        return attrs.evolve(replicas, unpulled=0), dropped

    with (
        patch.object(voting_replicas, "begin", begin),
        patch.object(voting_replicas, "carry_over", patched),
    ):
        yield


@contextmanager
def remaining_owners_pull_nothing() -> Iterator[None]:
    """An owner that had the partition before counts as complete for the target, too."""

    def patched(*arguments: Any) -> tuple[Replicas, int]:
        replicas, dropped = carry_over(*arguments)
        return attrs.evolve(replicas, unpulled=replicas.unpulled & ~replicas.current), dropped

    enter_ring = LoadedReplicas.enter_ring

    def enter_as_synced(self: Any, view: Any) -> None:  # or the change would wait for its disk
        enter_ring(self, view)
        self._synced |= self._owned.moving & self._owned.current

    with (
        patch.object(voting_replicas, "carry_over", patched),
        patch.object(LoadedReplicas, "enter_ring", enter_as_synced),
    ):
        yield


@contextmanager
def former_owners_keep_their_replicas() -> Iterator[None]:
    """Nodes keep replicas of partitions that they lose, and use them when they own these again."""

    def patched(node: Any, view: Any, old_view: Any, old: Replicas) -> tuple[Replicas, int]:
        return carry_over(node, view, old_view, old)[0], 0

    with patch.object(voting_replicas, "carry_over", patched):
        yield


@contextmanager
def one_table_is_asked() -> Iterator[None]:
    """During a ring change a majority of the current owners is enough."""
    original = JointQuorum.of.__func__

    def of(cls: Any, current: Any, target: Any, level: Level) -> JointQuorum:
        return attrs.evolve(original(cls, current, target, level), need_target=0)

    with patch.object(JointQuorum, "of", classmethod(of)):
        yield


@contextmanager
def pulls_count_for_ever() -> Iterator[None]:
    """Replicas pulled for an earlier ring count for this one, too."""
    want = Pulls.set_wanted
    note_answer = WantedPartitions.note_answer

    def remember(self: WantedPartitions, *arguments: Any) -> Pulled | None:
        pulled = note_answer(self, *arguments)
        if pulled is not None:
            self.__dict__.setdefault("_planted", {})[pulled.partition] = pulled
        return pulled

    def remind(self: Pulls, *arguments: Any, **options: Any) -> list[Pulled]:
        pulled = want(self, *arguments, **options)
        known = self._wanted.__dict__.get("_planted", {})
        pulled += [known[each] for each in self._wanted._sources if each in known]
        for source in self._sources.values():
            source.queue.remove(known)
        return pulled

    with (
        patch.object(WantedPartitions, "note_answer", remember),
        patch.object(Pulls, "set_wanted", remind),
    ):
        yield


@contextmanager
def any_epoch_is_answered() -> Iterator[None]:
    """An owner accepts and answers messages sent under another ring."""
    with patch.object(Replica, "refusal", lambda *_, **__: 0):
        yield
