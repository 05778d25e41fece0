"""Fails a test that has passed, but has probably not tested what its author intended."""

import enum
from collections.abc import Iterable, Iterator
from typing import Final

from chaos.search.activity import Fact
from chaos.search.tally import PLACED, Tally
from chaos.simulated.workers.escapes import NEVER_RETRIEVED

RUNS_FOR_LEFTOVERS: Final = 10
"""From this many runs on, it is no coincidence if only the first one writes."""


class PassDoubt(enum.StrEnum):
    """A reason to doubt a pass. A test that is meant to be like that names it in `intended`."""

    NO_FAULTS = enum.auto()
    NO_WRITES = enum.auto()
    NO_OVERLAP = enum.auto()
    UNUSED_KEYS = enum.auto()
    EARLY_CHECK = enum.auto()
    """No rule raises it, but tests may name it."""
    INVALID_CALLS = enum.auto()
    SWALLOWED_ERRORS = enum.auto()


def checked_intended(names: object) -> frozenset[str]:
    """Return the doubts that a test has declared. Raises `ValueError` for anything else."""
    listed = [*names] if isinstance(names, list | tuple | set | frozenset) else [names]
    for name in listed:
        if name not in [*PassDoubt]:
            raise ValueError(f"intended takes any of {', '.join(PassDoubt)}, not {name!r:.80}")
    return frozenset(map(str, listed))


def objection(doubts: Iterable[tuple[PassDoubt | None, str]], intended: frozenset[str]) -> str:
    """Describe the doubts that a test has not declared; empty if there are none."""
    found = [(doubt, text) for doubt, text in doubts if doubt not in intended]
    lines = [text for _, text in found]
    if new := {doubt for doubt, _ in found if doubt}:
        names = sorted(map(str, new | intended))
        value = repr(names[0] if len(names) == 1 else names).replace("'", '"')
        lines.append(
            f"If the test is meant to be like this, pass intended={value} to chaos.test, or set "
            "INTENDED in a scenario file."
        )
    return "\n".join(lines)


def doubts_of_run(tally: Tally) -> Iterator[tuple[PassDoubt | None, str]]:
    """Yield the doubts that one run can establish. Those without a name have their own remedy."""
    for escape in tally.escapes:
        doubt = PassDoubt.SWALLOWED_ERRORS if escape.kind == NEVER_RETRIEVED else None
        yield doubt, f"{escape.kind}: {escape.what} at {escape.place}. {escape.remedy}"
    for each in tally.mistakes:
        text = f"{each.error} was raised at {each.place}, and no fault caused it: {each.message}"
        yield PassDoubt.INVALID_CALLS, f"{text}. Fix that call."
    for each in tally.swallowed:
        text = f"a worker raised {each.error} at {each.place}, and it was swallowed {each.message}"
        yield PassDoubt.SWALLOWED_ERRORS, f"{text}\nFix its cause, or catch it by name."


def doubts_of_search(tally: Tally) -> Iterator[tuple[PassDoubt | None, str]]:
    """Yield what none of the runs has tested."""
    if idle := ", ".join(sorted(tally.workers - tally.workers_run)):
        advice = "`await world.sleep(...)` before you crash or pause a worker"
        yield None, f"worker {idle} never ran: {advice}"
    if tally.seeds == 1 and not tally.has_random_faults:  # a scripted example, and no search
        if Fact.HAD_FAULT in tally.examples and not tally.faults:
            yield PassDoubt.NO_FAULTS, _why_no_faults(tally)
        return
    facts = tally.examples
    if tally.workers and (why := _why_no_writes(tally)):
        yield PassDoubt.NO_WRITES, why
    elif tally.has_random_faults and Fact.TOOK_TURNS in facts and Fact.MET not in facts:
        advice = "Use `run_workers`, or call `start_worker` for each before you wait for any."
        yield PassDoubt.NO_OVERLAP, f"workers {facts[Fact.TOOK_TURNS]} ran in turn. {advice}"
    if Fact.MISSED_SETUP in facts and Fact.USED_SETUP not in facts:
        why = f"the workers use no key of the setup: {facts[Fact.MISSED_SETUP]}"
        yield PassDoubt.UNUSED_KEYS, f"{why}. Is one of the keys misspelt?"
    if why := _why_no_faults(tally):
        yield PassDoubt.NO_FAULTS, why


def _why_no_faults(tally: Tally) -> str:
    facts, advice = tally.examples, "Run the workers in `async with world.random_faults():`"
    if not tally.faults and not tally.has_random_faults:
        return f"no fault reached the application. {advice} or during a fault."
    if not tally.faults:
        return (
            "no fault reached the application. Try more seeds, or other kinds: network and nodes "
            "need several nodes, and only pause and crash affect a worker that makes no calls."
        )
    is_only_setup = Fact.RAN_OUTSIDE in facts and Fact.RAN_APPLICATION not in facts
    is_only_check = Fact.OVERLAPPED_EARLIER in facts and Fact.WROTE not in facts
    is_misplaced = is_only_setup or is_only_check or Fact.OVERLAPPED_LATER in facts
    if is_misplaced and Fact.OVERLAPPED not in facts:
        reached = facts.get(Fact.CALLED, "sleeps")
        return f"no fault reached the code under test, only {reached}. {advice}."
    return ""


def _why_no_writes(tally: Tally) -> str:
    if Fact.CALLED not in tally.examples:
        return (
            "the tested workers sent no request and no query. Check that their client is not a "
            "mock or a fake, and that they do not return early."
        )
    outcomes = tally.examples.keys() & {Fact.WROTE, Fact.FOUND, Fact.FOUND_NOTHING}
    if outcomes == {Fact.FOUND_NOTHING} and not tally.faults[PLACED]:  # such as an eviction
        return (
            "the tested workers found nothing and wrote nothing in any run, as in "
            f"{tally.examples[Fact.FOUND_NOTHING]}. Check that they use the same keys and database "
            "as the setup."
        )
    runs = tally.seeds + tally.systematic_runs
    if tally.facts[Fact.WROTE] == 1 and runs >= RUNS_FOR_LEFTOVERS:
        return (
            f"the tested workers wrote in only one of {runs} runs. If a global, a file or "
            "a database row remains from the first run, reset it in a fixture."
        )
    return ""
