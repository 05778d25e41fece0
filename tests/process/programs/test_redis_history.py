"""What clients of redis-py see while nodes fail, compared with the guarantees of the cluster."""

import random
from functools import partial

import pytest
import redis
import trio
from redis.backoff import NoBackoff
from redis.retry import Retry

from chaos.checkers.guarantees import check_history
from chaos.history.counter_values import COUNT_SPAN
from chaos.history.operations import Action, History, OperationOutcome
from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

CLIENTS = 6
TEXTS, COUNTERS = ("a", "b", "c"), ("n1", "n2")
CALLS = {
    # By name of the method: the action, its level, and whether it writes a value of its own.
    "get": (Action.GET, "QUORUM", False),
    "set": (Action.SET, "QUORUM", True),
    "setnx": (Action.ADD, "LINEARIZABLE", True),
    "delete": (Action.DELETE, "LINEARIZABLE", False),
    "incr": (Action.INCR, "LINEARIZABLE", False),
}
NOTHING_DONE = (redis.exceptions.ClusterDownError, redis.exceptions.TryAgainError)


class RecordedClient:
    """A client with one connection, which moves to another node if it breaks. It retries no
    command.
    """

    def __init__(self, number, nodes, history):
        self.name, self.history = f"c{number}", history
        self._number, self._values = number, 0
        self._nodes, self._at = nodes, number
        self._redis = self._connected()

    def _connected(self):
        node = self._nodes[self._at % len(self._nodes)]
        url = f"redis://{node.resp}"
        once = Retry(NoBackoff(), 0)
        return redis.Redis.from_url(url, decode_responses=True, retry=once, socket_timeout=3)

    def _new_value(self, key):
        self._values += 1
        if key in COUNTERS:
            return str((self._number * 100_000 + self._values) * COUNT_SPAN)
        return f"{self.name}-{self._values}"

    async def call(self, method, key, **asked):
        """Call a method of redis-py, and record the outcome; return whether it succeeded."""
        action, level, writes = CALLS[method]
        value = self._new_value(key) if writes else None
        fields = {"level": level, "value": value, "amount": int(method == "incr"), **asked}
        number = self.history.begin(self.name, action, key, at_s=trio.current_time(), **fields)
        outcome, answer = OperationOutcome.OK, {}
        try:
            function = partial(getattr(self._redis, method), key, *([value] if writes else ()))
            answered = await trio.to_thread.run_sync(function)
        except NOTHING_DONE:
            outcome = OperationOutcome.FAILED
        except redis.RedisError as error:
            outcome = OperationOutcome.UNKNOWN if method != "get" else OperationOutcome.FAILED
            if not isinstance(error, redis.ResponseError):
                self._redis.close()
                self._at += 1
                self._redis = self._connected()
        else:
            if method in ("get", "incr"):
                answer = {"value": None if answered is None else str(answered)}
            elif method == "setnx":
                answer = {"applied": bool(answered)}
        self.history.end(number, trio.current_time(), outcome, **answer)
        return outcome is OperationOutcome.OK

    async def work(self, rng, ended):
        """Use all keys until the end, then read each of them."""
        while not ended.is_set():
            key = rng.choice(TEXTS + COUNTERS)
            methods = (
                ("get", "set", "incr") if key in COUNTERS else ("get", "set", "setnx", "delete")
            )
            await self.call(rng.choice(methods), key)
            await trio.sleep(rng.random() / 50)
        with trio.fail_after(PATIENCE_S):
            for key in TEXTS + COUNTERS:
                while not await self.call("get", key, final=True):  # noqa: ASYNC110 - it tells nobody
                    await trio.sleep(0.05)
        self._redis.close()


async def break_nodes(cluster):
    """Kill and restart one node, then pause another one; return the time of the restart."""
    await trio.sleep(1)
    await cluster.nodes[2].kill()
    await trio.sleep(0.5)
    await cluster.nodes[2].restart()
    restarted_s = trio.current_time()
    await trio.sleep(0.5)
    cluster.nodes[1].pause()
    await trio.sleep(1)
    cluster.nodes[1].resume()
    await trio.sleep(1)
    return restarted_s


@pytest.mark.process
async def test_the_history_of_redis_clients_meets_the_guarantees_while_nodes_fail(tmp_path):
    history, ended = History(), trio.Event()
    options = ("--resp", "127.0.0.1:0", *UNHURRIED)
    async with (
        launch_cluster(3, options=options, log_dir=tmp_path) as cluster,
        trio.open_nursery() as nursery,
    ):
        for number in range(1, CLIENTS + 1):
            client = RecordedClient(number, cluster.nodes, history)
            nursery.start_soon(client.work, random.Random(number), ended)
        restarted_s = await break_nodes(cluster)
        ended.set()
    history.close(trio.current_time())
    done = [each for each in history.operations if each.outcome is OperationOutcome.OK]
    assert len(done) > 50 * CLIENTS
    assert check_history(history, restarts_s=[restarted_s]) == []


class FaultyServer:
    """Answers as redis-py does, and makes one mistake: each `TURN`th call of a method is wrong."""

    TURN = 5

    def __init__(self, fault):
        self._fault, self._calls = fault, 0
        self._values, self._before = {}, {}

    def _is_wrong(self, fault):
        self._calls += self._fault == fault
        return self._fault == fault and self._calls % self.TURN == 0

    def get(self, key):
        values = self._before if self._is_wrong("stale read") else self._values
        return values.get(key)

    def set(self, key, value):
        self._before[key] = self._values.get(key)
        self._values[key] = value
        return True

    def incr(self, key):
        value = int(self._values.get(key) or 0) + (2 if self._is_wrong("doubled") else 1)
        if not self._is_wrong("lost"):
            self.set(key, str(value))
        return value


@pytest.mark.parametrize("fault", ["", "lost", "doubled", "stale read"])
async def test_the_checker_finds_faults_in_what_redis_clients_see(fault, monkeypatch):
    server, history = FaultyServer(fault), History()
    monkeypatch.setattr(RecordedClient, "_connected", lambda _: server)
    clients = [RecordedClient(number, (), history) for number in (1, 2)]
    for _ in range(10):
        for client in clients:
            await client.call("incr", "n1")
            await client.call("set", "a")
            await client.call("get", "a")
    for key in ("n1", "a"):
        await clients[0].call("get", key, final=True)
    history.close(trio.current_time())
    assert bool(check_history(history)) == bool(fault)
