"""An owner that loses its memory between the two rounds of a proposal keeps its promises.

The loss of promises alone only shows if the proposer is no owner (an owner would hold the record
itself, and the restarted one would recover it from there), and if nothing else is proposed for the
key until the owner is back, except by a proposer that needs no prepare. So there are few operations
here, and the accepts of one node are late.
"""

from unittest.mock import patch

import attrs
import pytest

from cluster.core.messages.operations import AtomicKind, AtomicReply
from cluster.core.messages.paxos import RegisterAccept
from cluster.core.replicator.recovery.page_receiver import PageReceiver
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.storage.record import body_of
from tests.core.replicator.paxos.world import RegisterCluster

KEY = b"key"
NODES = 4
SEEDS_MAX = 100


class Halting(RegisterCluster):
    """A cluster in which one node's accepts are lost, so that its proposals stop after the
    prepare.
    """

    halted = ""

    def deliver(self, source, target, frame):
        if source.id != self.halted or not isinstance(frame[1], RegisterAccept):
            super().deliver(source, target, frame)

    def increment(self, node):
        return self.atomic(node, AtomicKind.INCREMENT, [KEY], [body_of_integer(1)])

    def sums(self, requests):
        replies = map(self.reply, requests)
        done = [each for each in replies if isinstance(each, AtomicReply)]
        return [integer_of_body(body_of(each.records[0])) for each in done]


def promises_are_forgotten():
    """Let nodes recover their replicas without the promises."""
    original = PageReceiver.merge

    def merge(self, sender, page):
        return original(self, sender, attrs.evolve(page, promises=[], promised=[]))

    return patch.object(PageReceiver, "merge", merge)


def sums_around_a_restart():
    """Return the answers to two coordinators that increment while an owner restarts."""
    cluster = Halting(NODES)
    writer, restarted, other = cluster.view.owners_of(KEY)
    (non_owner,) = set(cluster.nodes) - {writer, restarted, other}
    first = cluster.increment(writer)
    cluster.run(0.1)
    cluster.halted, cluster.cut = non_owner, {(non_owner, writer)}
    late = cluster.increment(non_owner)  # both others promise its ballot
    cluster.run(0.1)
    cluster.restart(restarted)
    cluster.run(0.2)
    assert cluster.is_warm
    second = cluster.increment(writer)
    cluster.run(0.02)
    cluster.halted, cluster.cut = "", set()
    cluster.run(5.0)
    return sorted(cluster.sums([first, second, late]))


@pytest.mark.slow
def test_it_takes_over_what_others_promised():
    assert sums_around_a_restart() == [1, 2, 3]
    with promises_are_forgotten():
        assert sums_around_a_restart() == [1, 2, 2], "an increment is lost"


def written():
    """Return the final value if a key is set while its first increment is under way."""
    cluster = Halting(NODES)
    writer, restarted, other = cluster.view.owners_of(KEY)
    (non_owner,) = set(cluster.nodes) - {writer, restarted, other}
    cluster.halted, cluster.cut = non_owner, {(non_owner, writer)}
    cluster.increment(non_owner)  # both others promise its ballot
    cluster.run(0.1)
    cluster.restart(restarted)
    cluster.run(0.2)
    assert cluster.is_warm
    written = cluster.write(writer, {KEY: b"new"})
    cluster.run(0.05)
    assert cluster.reply(written).failures == []
    cluster.halted, cluster.cut = "", set()
    cluster.run(5.0)
    read = cluster.read(other, [KEY])
    cluster.run(1.0)
    return body_of(cluster.reply(read).records[0])


@pytest.mark.slow
def test_a_recovered_promise_keeps_an_ordinary_write_from_being_lost():
    assert written() == b"\x01new"
    with promises_are_forgotten():
        assert written() == body_of_integer(1), "a write that was answered is lost"


def is_counted_once(seed):
    """Whether increments at random nodes, with a restart among them, return different sums."""
    cluster = Halting(NODES, seed)
    rng, names = cluster.rng, list(cluster.nodes)
    halted, other = writers = rng.sample(names, 2)
    requests = [cluster.increment(other)]
    cluster.run(0.1)
    cluster.halted, cluster.cut = halted, {(halted, other)}
    restarts_at = rng.randrange(1, 4)
    for turn in range(5):
        if turn == restarts_at:
            cluster.restart(rng.choice(names))
        else:
            requests.append(cluster.increment(rng.choice(writers)))
        cluster.run(rng.choice([0.01, 0.1]))
    cluster.halted, cluster.cut = "", set()
    cluster.run(5.0)
    sums = cluster.sums(requests)
    return len(set(sums)) == len(sums)


@pytest.mark.nightly
def test_random_runs_show_it():
    """Without recovered promises, some seed loses an increment; with them, that seed does not."""
    with promises_are_forgotten():
        found = next((seed for seed in range(SEEDS_MAX) if not is_counted_once(seed)), None)
    assert found is not None
    assert is_counted_once(found), "the same with all rules"
