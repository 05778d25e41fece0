"""The process that makes the calls of a load: `python -m cluster.bench.overload.arrivals`.

It connects, prints `ready`, and answers each line of standard input (a JSON object, see `callers`)
with the records of the calls that it has made. It ends when its input ends.
"""

import argparse
import asyncio
import gc
import json
import random
import sys
from collections.abc import Iterator, Sequence
from typing import Any, Final

import attrs

from cluster.bench.load.process import describe, say
from cluster.bench.overload.calls import FAILURES, MakeCall, name_of, open_calls
from cluster.bench.overload.judging import SKIPPED, LoadPeriod, TimedCall
from cluster.bench.overload.plan import CallMix
from cluster.environment import random_stream

SEED: Final = 1
PAUSE_S: Final = 0.1
"""Seconds that a waiting caller pauses after a failure."""

STARTS_MAX: Final = 50
"""Most calls that begin in one turn of the event loop, so that answers are read in between."""

SKIP_S: Final = 1.0
"""A call that is overdue by this many seconds is skipped, so that the load ends on time."""

IN_FLIGHT_MAX: Final = 50_000
"""Most calls that are under way; further ones are skipped."""


def due_times(periods: Sequence[LoadPeriod], rng: random.Random) -> Iterator[float]:
    """Yield the times at which calls arrive: at random, with the rate of each period."""
    for period in periods:
        due_s = period.begin_s + rng.expovariate(period.rate)
        while due_s < period.end_s:
            yield due_s
            due_s += rng.expovariate(period.rate)


class CallRun:
    """One run of a load, whose time begins now.

    Attributes:
        calls: the records of the calls that have ended.
    """

    def __init__(self, call: MakeCall) -> None:
        self.calls: Final[list[TimedCall]] = []
        self._call: Final = call
        self._clock: Final = asyncio.get_running_loop().time
        self._origin_s: Final = self._clock()

    async def in_turn(self, callers: int, seconds: float) -> None:
        """Let each of some callers begin a call when its previous one has ended."""

        async def repeat() -> None:
            while self._now() < seconds:
                if not await self._make(self._now()):
                    await asyncio.sleep(PAUSE_S)

        async with asyncio.TaskGroup() as tasks:
            for _ in range(callers):
                tasks.create_task(repeat())

    async def on_time(self, times: Iterator[float]) -> None:
        """Begin a call at each of these times, whether or not earlier ones have ended."""
        started = 0
        async with asyncio.TaskGroup() as tasks:
            for number, due_s in enumerate(times):
                now_s = self._now()
                if now_s - due_s > SKIP_S or number - len(self.calls) >= IN_FLIGHT_MAX:
                    self.calls.append(TimedCall(due_s, now_s, now_s, SKIPPED))
                    continue
                if due_s > now_s or started >= STARTS_MAX:
                    await asyncio.sleep(due_s - now_s)
                    started = 0
                tasks.create_task(self._make(due_s))
                started += 1

    async def _make(self, due_s: float) -> bool:
        """Make one call and record it; returns whether it succeeded."""
        began_s = self._now()
        failure = ""
        try:
            await self._call()
        except FAILURES as error:
            failure = name_of(error)
        self.calls.append(TimedCall(due_s, began_s, self._now(), failure))
        return not failure

    def _now(self) -> float:
        return self._clock() - self._origin_s


async def answer(call: MakeCall, request: dict[str, Any], rng: random.Random) -> dict[str, Any]:
    """Carry out the request of a line."""
    run = CallRun(call)
    if "callers" in request:
        await run.in_turn(request["callers"], request["seconds"])
    else:
        await run.on_time(due_times([LoadPeriod(*each) for each in request["periods"]], rng))
    return {"calls": [attrs.astuple(each) for each in run.calls]}


async def serve(options: argparse.Namespace) -> None:
    """Connect, then answer lines."""
    async with open_calls(
        options.kind,
        options.address,
        clients=options.clients,
        value=bytes(options.value_size),
        tls_ca=options.tls_ca,
        rng=random_stream(SEED, "calls"),
    ) as call:
        rng = random_stream(SEED, "arrivals")
        gc.disable()  # its pauses would look like those of the nodes
        say({"ready": True})
        while line := await asyncio.to_thread(sys.stdin.readline):
            result = await answer(call, json.loads(line), rng)
            gc.collect()
            say(result)


def main() -> None:
    """Entry point of the process."""
    parser = argparse.ArgumentParser(prog="python -m cluster.bench.overload.arrivals")
    parser.add_argument("kind", type=CallMix)
    parser.add_argument("address", nargs="+", metavar="HOST:PORT")
    parser.add_argument("--clients", type=int, required=True)
    parser.add_argument("--value-size", type=int, required=True)
    parser.add_argument("--tls-ca")
    try:
        asyncio.run(serve(parser.parse_args()))
    except* FAILURES as failures:
        say({"error": describe(failures)})


if __name__ == "__main__":
    main()
