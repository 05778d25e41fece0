"""Histories of transactions, written as text, and a search of all their orders."""

import math

from chaos.history.operations import OperationOutcome
from chaos.history.transactions import RecordedStep, RecordedTransaction, Verb

SIGNS = {"+": Verb.APPEND, "=": Verb.READ, "<": Verb.PUSH, ">": Verb.POP}


def history(*lines):
    """Read lines such as `0 2 ok x+a y=bc`: times, outcome, and steps whose elements are letters.

    `q<a` pushes and `q>a` pops; `?` is an unknown answer. The words `blocks` and `piped` mark a
    pop that waits, and a transaction that follows the one before it in a pipeline. `redelivers`
    marks a pop that may be undone, `confirmed` one that was confirmed at once.
    """
    transactions = []
    for number, line in enumerate(lines, 1):
        invoke, complete, outcome, *words = line.split()
        ends = {"redelivers": math.inf, "confirmed": float(complete)}
        steps = [
            RecordedStep(SIGNS[word[1]], word[0], None if word[2:] == "?" else tuple(word[2:]))
            for word in words
            if word[1] in SIGNS
        ]
        transactions.append(
            RecordedTransaction(
                number=number,
                client=f"c{number}",
                steps=steps,
                invoke_s=float(invoke),
                complete_s=float(complete),
                outcome=OperationOutcome(outcome),
                after=number - 1 if "piped" in words else 0,
                blocks="blocks" in words,
                node="n1",
                confirmed_s=next((at for word, at in ends.items() if word in words), -math.inf),
            )
        )
    return transactions


def run(steps, state):
    """Return the state after the steps, and what each of them would answer."""
    state, answers = dict(state), []
    for step in steps:
        held = state.get(step.key, ())
        if step.verb in (Verb.APPEND, Verb.PUSH):
            state[step.key] = held + step.elements
            answers.append(step.elements)
        elif step.verb is Verb.POP:
            state[step.key] = held[1:]
            answers.append(held[:1])
        else:
            answers.append(held)
    return state, answers


def has_an_order(transactions, state=()):
    """Try every order of all that succeeded and any of those with an unknown outcome."""
    left = [one for one in transactions if one.outcome is not OperationOutcome.FAILED]
    due = [one for one in left if one.is_ok]
    first_end_s = min((one.complete_s for one in due), default=math.inf)
    for one in left:
        if one.invoke_s > first_end_s or any(other.number == one.after for other in due):
            continue
        after, answers = run(one.steps, state)
        fits = all(s.elements in (None, a) for s, a in zip(one.steps, answers, strict=True))
        if fits and has_an_order([other for other in left if other is not one], after):
            return True
    return not due


def random_history(rng, draw_steps, count):
    """Return what a store answers that now and then forgets, repeats or halves a transaction."""
    states, transactions = [{}], []
    for at in range(count):
        steps = draw_steps()
        outcome = OperationOutcome(rng.choice(["ok"] * 6 + ["unknown", "unknown", "failed"]))
        before = rng.choice(states) if rng.random() < 0.2 else states[-1]
        after, answers = run(steps, before)
        if rng.random() < 0.1:
            after, _ = run(rng.choice((steps * 2, steps[:1], steps[::-1])), before)
        if rng.random() < {"ok": 0.95, "unknown": 0.6, "failed": 0.15}[outcome]:
            states.append(after)
        for step, answer in zip(steps, answers, strict=True):
            if outcome == "ok" or (step.verb is Verb.READ and rng.random() < 0.3):
                step.elements = answer
        invoke_s = at - 3 * rng.random() ** 2 + (2 if rng.random() < 0.05 else 0)
        transactions.append(
            RecordedTransaction(
                number=0,
                client="c",
                steps=steps,
                invoke_s=invoke_s,
                complete_s=max(at, invoke_s) + 3 * rng.random() ** 2,
                outcome=outcome,
            )
        )
    transactions.sort(key=lambda one: one.invoke_s)
    for number, one in enumerate(transactions, 1):
        one.number = number
    return transactions
