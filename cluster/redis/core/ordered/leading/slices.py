"""Executes a long transaction in slices. Its database waits, and the node serves all else.

A transaction is first tried at once. If it needs too many steps for that, it is undone, and runs
again on a stack of its own. There it pauses after each slice, and while missing pages are loaded.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from math import inf
from typing import Final

from cluster.core.telemetry.recent import LONG_SCRIPT_S
from cluster.redis.core.ordered.leading.calls import SCRIPTS
from cluster.redis.core.ordered.leading.checkpoints import Checkpoints
from cluster.redis.core.ordered.leading.execution import NeedsSlicesError
from cluster.redis.core.ordered.rows import Pause
from cluster.redis.core.ordered.runtime.flows import Flow
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.storing import StoreFailedError
from cluster.redis.core.ordered.transactions import Transaction, TransactionOutcome, command_of
from cluster.redis.core.ordered.tree import MissingPagesError

REPORT_S: Final = 1.0
"""How often a running transaction is reported, so that it is visible before it ends."""


def in_slices(
    scheduler: FlowScheduler,
    host: OrderedHost,
    tree: Checkpoints,
    transaction: Transaction,
    run: Callable[[], TransactionOutcome],
) -> Flow[TransactionOutcome]:
    """Execute a transaction. After `StoreFailedError`, nothing was done."""
    with suppress(NeedsSlicesError):
        return (yield from tree.loading(run))
    yield from scheduler.pause()
    while tree.is_running:
        yield inf
    commands = filter(None, map(command_of, transaction.commands))
    what = "script" if any(each.name in SCRIPTS for each in commands) else "command"
    return (yield from _sliced(scheduler, host, tree, what, run))


def _sliced(
    scheduler: FlowScheduler,
    host: OrderedHost,
    tree: Checkpoints,
    what: str,
    run: Callable[[], TransactionOutcome],
) -> Flow[TransactionOutcome]:
    """Run a transaction as a coroutine; between its slices, pause or load missing pages."""
    outcomes, failures = list[TransactionOutcome](), list[StoreFailedError]()

    def run_held(suspend: Pause) -> None:
        def pause(missing: MissingPagesError | None) -> None:
            suspend(missing)
            if missing and failures:
                raise failures[0]

        # The failure only has to undo the transaction here, which takes further slices.
        with tree.rows.held(pause, host.limits.slice_steps), suppress(StoreFailedError):
            outcomes.append(run())

    def run_slice() -> None:
        if missing := next(coroutine, None):
            try:
                raise missing
            finally:
                del missing  # a cycle with its traceback would keep the values of all frames

    assert host.as_coroutine is not None, "else no transaction needs slices"
    began = reported_at = host.clock()
    with closing(host.as_coroutine(run_held)) as coroutine:
        while tree.rows.is_held or not (outcomes or failures):
            if tree.rows.is_held:
                yield from scheduler.pause()
                tree.trim()
            host.counts.slices += 1
            try:
                yield from tree.loading(run_slice)
            except StoreFailedError as error:
                failures.append(error)
            if not tree.rows.is_held or host.clock() >= reported_at + REPORT_S:
                reported_at = host.clock()
                host.note_execution(what, reported_at - began)
    if reported_at - began >= LONG_SCRIPT_S:
        tree.long_execution = what, began
    scheduler.nudge()
    if failures:
        raise failures[0]
    return outcomes[0]
