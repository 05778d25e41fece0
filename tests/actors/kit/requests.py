"""The records of a coordinator whose requests overlap at random."""

import heapq
import random

from actors.tracing import TraceLog
from cluster.services.vocabulary import VOCABULARY

PATH = "/n1/replicator"


class Coordinator:
    """Attributes `records` and `notable` have the numbers of records by chain, and slow chains."""

    def __init__(self, seed=0):
        self.now = 0.0
        self.trace = TraceLog(
            "n1", prefix=1, capacity=1, clock=lambda: self.now, vocabulary=VOCABULARY
        )
        self.records = {}
        self.notable = set()
        self._random = random.Random(seed)

    def request(self, took_s, outcome="ok"):
        """Yield the times of the steps of a request; each step is recorded when it is resumed."""
        chain = self.trace.new_id()
        round_id = self.trace.new_id()
        began = self.now
        self.records[chain] = set()
        if took_s >= 0.01 or outcome != "ok":
            self.notable.add(chain)
        for share, name, fields in (
            (0, "ClientRequest", {"chain": chain, "message_id": chain}),
            (0.1, "Write", {"chain": chain, "cause": chain, "message_id": round_id}),
            (0.2, "Reply", {"cause": round_id, "outcome": "n2"}),
            (0.9, "Reply", {"cause": round_id, "outcome": "n3"}),
            (1, "set", {"chain": chain, "cause": chain, "took": took_s, "outcome": outcome}),
        ):
            yield began + share * took_s
            self.trace.add("note", PATH, name, **fields)
            self.records[chain].add(self.trace.raw()[0][0])

    def serve(self, count, slow=0.0, failed=0.0):
        """Record requests, one each millisecond, of which these shares are slow or fail."""
        draw = self._random.random
        due = [(self.now + number / 1000, number, None) for number in range(count)]
        while due:
            self.now, number, steps = heapq.heappop(due)
            took_s = draw() if draw() < slow else draw() / 200
            steps = steps or self.request(took_s, "full" if draw() < failed else "ok")
            if (at := next(steps, None)) is not None:
                heapq.heappush(due, (at, number, steps))
            if draw() < 0.01:
                self.trace.kept.sift()

    def is_kept(self, chain):
        return self.records[chain] <= {each[0] for each in self.trace.kept.records_for([chain])}
