"""The real senders and leaders, on a store and a network that do the worst that they may.

Requests take effect at any time, also long after they have failed, writes of pages several times.
Messages are lost, repeated and reordered, and nodes stand still or restart. Each transaction
that changes a key also appends to a log, so the final log gives the one true order.
"""

import random
from itertools import count
from math import inf

import pytest

from cluster.core.messages import operations as op
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, execute_steps
from cluster.core.storage import record as rec
from cluster.core.types import VALUE_BYTES_MAX, Level
from cluster.redis.core.commands.answers import decoded
from cluster.redis.core.ordered.databases import OrderedDatabases
from cluster.redis.core.ordered.head import head_of
from cluster.redis.core.ordered.leading import leader, space
from cluster.redis.core.ordered.runtime.counts import OrderedCounts
from cluster.redis.core.ordered.runtime.flows import KeysListed, ListKeys
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from cluster.redis.core.ordered.sending.pending import PendingTransaction
from cluster.redis.core.ordered.storing import DatabaseStore, page_prefix, register_key
from cluster.redis.core.ordered.transactions import Ending, Transaction
from cluster.redis.core.ordered.tree import MissingPagesError, PageCache
from cluster.redis.core.register_steps import KEY_COMMANDS
from cluster.redis.ordered.coroutine import as_coroutine
from tests.redis.core.ordered.wake_ups import run_and_check

NODES = ("n1", "n2", "n3")
LIMITS = OrderedLimits(
    value_max=2000, timeout_s=1.0, page_bytes=150, checkpoint_bytes=200, tail_bytes_max=600,
    cache_bytes=30_000, sweep_s=3.0, hand_over_commits=3, slice_steps=3, stored_answer_bytes=20,
)  # fmt: skip
WALL_MS = 1_700_000_000_000


class World:
    """Three nodes, their store and their network, in simulated time.

    Each of `events` is a time, a number that breaks ties, a function and its arguments.
    `still_until` has the time until which each node stands still.
    """

    def __init__(self, seed, **host_options):
        self.host_options = host_options
        self.rng, self.now, self.is_hostile = random.Random(seed), 0.0, True
        self.records, self.stamps, self.events, self.order = {}, count(1), [], count()
        self.counts, self.nodes, self.still_until = OrderedCounts(), {}, dict.fromkeys(NODES, 0.0)
        self.history = []
        self.knows_owners = True
        for name in NODES:
            self.restart(name)

    def restart(self, name):
        if name in self.nodes:
            self.nodes[name].scheduler.close()
        host = OrderedHost(
            node=name,
            limits=LIMITS,
            counts=self.counts,
            rng=random.Random(self.rng.random()),
            clock=lambda: self.now,
            reachable=NODES,
            members=lambda: NODES,
            owners_of=self.owners_of,
            run_script=None,
            as_coroutine=as_coroutine,
            **self.host_options,
        )
        self.nodes[name] = OrderedDatabases(host)

    def owners_of(self, _):
        return self.rng.sample(NODES, 2) if self.knows_owners else ()

    def later(self, function, *arguments):
        """Schedule a call within 10 ms; a hostile world delays a few by up to 12 s."""
        is_late = self.is_hostile and self.rng.random() < 0.02
        delay_s = self.rng.uniform(0, 12) if is_late else self.rng.uniform(0, 0.01)
        self.events.append((self.now + delay_s, next(self.order), function, arguments))

    def copies(self):
        """Draw how often a message arrives: once, or in a hostile world rarely never or twice."""
        return self.rng.choices([1, 0, 2], [30, 1, 1])[0] if self.is_hostile else 1

    def at(self, node, function=lambda: None):
        """Call `function` at a node, run the node, and schedule what it sends.

        The call is dropped if the node has restarted, and put off while it stands still.
        """
        name = node._host.node
        if self.nodes[name] is not node:
            return
        if self.still_until[name] > self.now:
            self.events.append(
                (self.still_until[name], next(self.order), self.at, (node, function))
            )
            return
        node.scheduler.set_time(self.now, WALL_MS + int(1000 * self.now))
        function()
        for receiver, parts in run_and_check(node).items():
            for part in parts * self.copies():
                self.later(self.deliver, name, receiver, part)
        for request in reversed(node.scheduler.take_requests()):
            for _ in range(self.copies() if isinstance(request, op.Write) else 1):
                self.later(self.serve, node, request)

    def deliver(self, sender, receiver, part):
        node = self.nodes[receiver]
        self.at(node, lambda: node.on_part(sender, part))

    def serve(self, node, request):
        """Execute a node's request at the store, and schedule the reply unless it is lost."""
        stamp, number = next(self.stamps).to_bytes(8) + bytes(8), request.request_id
        if isinstance(request, ListKeys):
            reply = KeysListed(number, self.keys(request.prefix))
        elif isinstance(request, op.Read):
            reply = op.ReadReply(
                number, [self.read(x, request.level) for x in request.keys], [], 1, 1
            )
        elif isinstance(request, op.Write):
            for key, body in zip(request.keys, request.bodies, strict=True):
                self.records[key] = rec.make(stamp, body, request.ttl_ms)
            reply = op.WriteReply(number, stamp, [], [], 1, 1)
        else:
            (key,) = request.keys
            act = Act[request.kind.name]
            step = AtomicStep(None, 0, act, request.bodies[0], request.conditions[0])
            if act is Act.COMMAND:
                step.calls = KEY_COMMANDS.prepare(step.body, step.condition, VALUE_BYTES_MAX)
            record, ((_, result),) = execute_steps([step], self.records.get(key), stamp, WALL_MS)
            self.records[key] = record or self.records[key]
            reply = op.AtomicReply(number, [result.stamp], [result.record], [], 1, 1)
        if self.is_hostile and isinstance(request, op.Atomic) and self.rng.random() < 0.03:
            reply = op.Refused(number, op.FailureCode.UNAVAILABLE, "safety rests on no refusal")
        if self.copies():
            self.later(self.at, node, lambda: node.scheduler.on_reply(reply))

    def read(self, key, level):
        is_missed = self.is_hostile and level is Level.ONE and self.rng.random() < 0.2
        return None if is_missed else self.records.get(key)

    def keys(self, prefix):
        rows = self.records.items()
        return [key for key, each in rows if key.startswith(prefix) and not rec.expiry_of(each)]

    def run_for(self, seconds):
        until = self.now + seconds
        while True:
            wakes = [
                (max(node.scheduler.wake_at, self.still_until[name]), -1, self.at, (node,))
                for name, node in self.nodes.items()
            ]
            event = min(self.events + wakes, key=lambda each: each[:2])
            due_at, order, function, arguments = event
            if due_at > until:
                self.now = until
                return
            if order >= 0:  # the wake-up of a node has -1, and is not in the list
                self.events.remove(event)
            self.now = max(self.now, due_at)
            function(*arguments)

    def submit(self, name, *commands, database=16):
        return self.submit_transaction(name, Transaction(commands), database)

    def submit_transaction(self, name, transaction, database):
        """Submit a transaction at a node, and return its entry in the history.

        The entry gets "ending" and "ended" when it ends, and "answers" if it is done.
        """
        node = self.nodes[name]
        entry = {"commands": transaction.commands, "began": self.now, "node": name}
        self.history.append(entry)

        def end(outcome):
            entry.update(ending=outcome.ending, ended=self.now)
            if outcome.ending is Ending.DONE:
                entry["answers"] = [*map(decoded, outcome.answers)]

        pending = PendingTransaction(transaction, end)
        self.at(node, lambda: node.sender(database).submit(pending))
        return entry


def played(seed):
    """Run random transactions and faults, then heal; return the world and the final log."""
    world = World(seed)
    rng = world.rng
    for number in range(120):
        name, token = rng.choice(NODES), b"%d" % number
        key, value_bytes = b"k%d" % rng.randrange(12), rng.choice([0, 0, 20, 20, 300])
        change_of_key = [b"set", key, token.ljust(value_bytes)] if value_bytes else [b"del", key]
        if rng.random() < 0.7:
            world.submit(name, [b"rpush", b"log", token], [b"get", key], change_of_key)
        else:
            world.submit(name, [b"llen", b"log"], [b"get", key])
        if rng.random() < 0.04:
            world.restart(rng.choice(NODES))
        elif rng.random() < 0.04:
            world.still_until[rng.choice(NODES)] = world.now + rng.uniform(0, 15)
        world.run_for(rng.choice([0, 0.005, 0.05, 1.5]))
    world.is_hostile = False
    world.run_for(40)
    for name in NODES:
        world.restart(name)
    final = world.submit("n1", [b"lrange", b"log", b"0", b"-1"])
    world.run_for(20)
    assert final["ending"] is Ending.DONE
    return world, final["answers"][0]


def check(world, log):
    """Check all answers against the order of the log; return how many transactions were done.

    A write has three commands: push a token to the log, get a key, change that key. A read has two:
    get the length of the log, get a key. `states[n]` has the keys after n writes.
    """
    *history, _ = world.history
    writes = {each["commands"][0][2]: each for each in history if len(each["commands"]) == 3}
    assert len(set(log)) == len(log), "a transaction was executed twice"
    states = [{}]
    for token in log:
        assert writes[token].get("ending", Ending.UNKNOWN) in (Ending.DONE, Ending.UNKNOWN)
        _, key, *value = writes[token]["commands"][2]
        states.append({**states[-1], key: value[0] if value else None})
    done = [each for each in history if each.get("ending") is Ending.DONE]
    assert all(each.get("ending") is not Ending.REFUSED for each in history), "a page is lost"
    for each in done:
        (length, value), is_write = each["answers"], len(each["commands"]) == 3
        assert not is_write or log[length - 1 : length] == each["commands"][0][2:]
        assert value == states[length - is_write].get(each["commands"][1][1])
        earlier = [other["answers"][0] for other in done if other["ended"] < each["began"]]
        assert length - is_write >= max(earlier, default=0), "an earlier write was missed"
        later = [writes[token] for token in log[length:] if writes[token]["node"] == each["node"]]
        assert all(x.get("ended", inf) >= each["began"] for x in later), "a write came after a look"
    return len(done)


def unused_pages(world):
    """Return the stored pages that the tree of database 16 does not reach."""
    store, cache = world.nodes["n1"].store(16), PageCache()
    pages = {*map(store.page_of, world.keys(page_prefix(16)))}
    root = head_of(rec.value_of(world.records[register_key(16)])).root
    while True:
        try:
            return pages - cache.reachable(root)
        except MissingPagesError as missing:
            parts = [world.records[key] for key in store.keys_of(missing.ids[0])]
            cache.load(missing.ids[0], b"".join(map(rec.value_of, parts)))


def play(seed):
    """Play and check a seed; return the number of done transactions, and the counters."""
    world, log = played(seed)
    for each in world.history:
        if len(each.get("answers", ())) == 3:
            each["answers"].pop()  # `check` needs no answer of the SET or DEL
    done = check(world, log)
    assert not unused_pages(world)
    return done, world.counts


@pytest.mark.slow
def test_transactions_have_one_order_and_no_page_stays_unused():
    results = [play(seed) for seed in range(8)]
    assert sum(done for done, _ in results) > 8 * 60
    pages = "pages_loaded", "page_reads_repeated", "pages_removed"
    for name in ("repeats", "takeovers", "slices", "answers_held", *pages):
        assert sum(getattr(counts, name) for _, counts in results) > 12, name


def commit_without_condition(self, _, head):
    body = bytes((rec.BYTES,)) + head.written()
    return (yield from self._change(op.AtomicKind.REPLACE, body)).stamps[0]


def repeat_by_executing(self, node, batch):
    return (yield from self._run_all(node, batch.transactions))


def sweep_without_commit(self, swept=leader._Term._swept):
    self._space.add_keys((yield from swept(self)))
    return []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (DatabaseStore, "commit", commit_without_condition),
        (DatabaseStore, "confirm", lambda *_: iter(())),
        (leader._Term, "_repeat", repeat_by_executing),
        (DatabaseStore, "_has_all_values", lambda *_: True),
        (leader._Term, "_swept", sweep_without_commit),
        (space.DatabaseSpace, "sweep_soon", lambda *_: None),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    monkeypatch.setitem(globals(), "run_and_check", OrderedDatabases.run)  # only its effect counts
    with pytest.raises(AssertionError):
        all(map(play, range(30)))
