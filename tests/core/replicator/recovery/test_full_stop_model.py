"""The rules for starting again keep their promises in the model, and each rule is needed."""

import pytest

from tests.core.replicator.recovery.full_stop_model import (
    Bug,
    Faults,
    Step,
    broken_by,
    random_run,
    recovery,
    shortened,
)


def run_of(text: str) -> list[Step]:
    """Turn a text into steps, which are calls of the model's methods. Each capital is an owner.

    `put CA` and `get CA` are operations of C that ask C and A. `recover AB` is four rounds of
    recovery. `split AB` cuts these two off from the rest. `crash`, `save` and `start` apply to each
    named owner; the number of a `start` says how far the boot id advances.
    """
    steps: list[Step] = []
    for method, *words in map(str.split, text.split(";")):
        if method == "recover":
            steps += [*recovery(words[0])] * 4
        elif method in ("get", "put"):
            steps.append(("read" if method == "get" else "write", words[0][0]))
            steps += [("ask", words[0][0], name) for name in words[0]]
        elif method in ("crash", "save", "start"):
            steps += [(method, name, *map(int, words[1:])) for name in words[0]]
        else:
            steps.append((method, *(int(word) if word.isdigit() else word for word in words)))
    return steps


ONLY_C_HAS_IT = "put CA; save C; crash ABC"
WITHOUT_C = "split AB; start AB 1; recover AB; get AB"
ALL_MEET = "split ABC; recover ABC; start C 1; recover ABC; get CA"
A_FENCES_C = (
    "start AB 1; announce A B; announce B A; save AB; announce A B; announce B A; wait A; wait B;"
    "pull A B; merge A B; vote A 1; announce A B; save AB; pull A B; merge A B; vote A 1"
)

RETURNS = {
    "second power cut": (
        Bug.VOTE_BEFORE_SAVE,
        (
            f"{ONLY_C_HAS_IT}; {A_FENCES_C}; pull B A; merge B A; vote B 1; get AB; crash AB;"
            "start AC 1; recover AC; start C 1; recover AC; get CA"
        ),
    ),
    "vote in a forgotten boot": (
        Bug.UNSAVED_BOOT_COUNTS,
        (
            "crash C; start C 3; announce A C; announce B C; pull C A; pull C B; merge C A;"
            f"merge C B; vote C 1; {ONLY_C_HAS_IT}; {WITHOUT_C}; start C 1; {ALL_MEET}"
        ),
    ),
    "news between two votes": (
        Bug.PAGES_NOT_CHECKED,
        (
            f"put CA; save C; stop B; crash AC; {A_FENCES_C}; save A;"
            "start C 3; announce C B; save B; announce B C; wait C; split AB; recover AB; get AB;"
            "split ABC; pull C A; pull C B; merge C A; merge C B; vote C 1; save C; get CA"
        ),
    ),
    "write to a recovering replica": (
        Bug.PARTIAL_REPLICAS_KEPT,
        f"crash C; lose_disk C; start C 1; put ACB; crash AB; {WITHOUT_C}; {ALL_MEET}",
    ),
}

PLANTED = {
    Bug.NO_FENCE: (
        "returned",
        "put CA; save C; crash AB; split AB; start AB 1; recover AB; get AB; split ABC; get CA",
    ),
    Bug.UNSAVED_FENCE_COUNTS: (
        "lost",
        (
            "crash ABC; start AB 1; recover B; announce A B; announce B A; save AB; announce A B;"
            "announce B A; wait A; pull A B; merge A B; vote A 3; announce A B; pull A B;"
            "merge A B; vote A 1; save A; crash AB; start BC 1; recover BC; put BC; save BC;"
            "crash BC; start AC 1; announce A C; start C 1; announce A C; save C; recover AC;"
            "recover AC; get AC"
        ),
    ),
    Bug.RETURN_BEFORE_SAVE: (
        "lost",
        (
            f"crash ABC; {WITHOUT_C}; split ABC; start C 1; announce A C; start C 1; announce A C;"
            "announce B C; announce C A; announce C B; save AB; pull C A; pull C B; merge C A;"
            "merge C B; vote C 1; put AC; crash C; split BC; start C 3; recover BC; get BC"
        ),
    ),
    Bug.NO_DISCARD: ("returned", f"{ONLY_C_HAS_IT}; {WITHOUT_C}; start C 1; {ALL_MEET}"),
    Bug.NO_HOLDING_BACK: (
        "returned",
        (
            f"{ONLY_C_HAS_IT}; {WITHOUT_C}; crash A; start AC 3; split ABC; pull A C; save C;"
            "pull A C; merge A C; recover ABC; get AB"
        ),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(("owners", "seeds"), [(3, 40), (4, 12), (5, 8)])
def test_random_runs_keep_the_promises(owners, seeds):
    for seed in range(seeds):
        steps = random_run(owners, seed)
        for faults in Faults:
            promise = broken_by(steps, owners, faults)
            assert not promise, (promise, seed, faults, shortened(steps, owners, faults))


@pytest.mark.parametrize(("bug", "text"), RETURNS.values(), ids=RETURNS)
def test_a_lost_write_returns_without_a_rule(bug, text):
    assert broken_by(run_of(text), 3, Faults.LOST_DISKS, [bug]) == "returned"
    assert not broken_by(run_of(text), 3, Faults.LOST_DISKS)


@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_breaks_a_promise(bug):
    promise, text = PLANTED[bug]
    assert broken_by(run_of(text), 3, Faults.CRASHES, [bug]) == promise
    assert not broken_by(run_of(text), 3, Faults.CRASHES)


def test_one_restart_beside_a_partition_fences_only_with_a_planted_bug():
    steps = run_of("crash A; split AB; start A 1; recover AB")
    assert broken_by(steps, 3, Faults.MINORITY, [Bug.MINORITY_FENCES]) == "fenced"
    assert not broken_by(steps, 3, Faults.MINORITY)


def test_an_empty_disk_loses_a_write_only_if_it_counts_for_the_majority():
    steps = run_of(
        "crash ABC; start AC 1; recover AC; crash AC; start AB 3; recover AB; put BA; crash A;"
        "lose_disk A; start AC 1; recover AC; get CA"
    )
    assert broken_by(steps, 3, Faults.LOST_DISKS, [Bug.EMPTY_REPLICAS_COUNT]) == "lost"
    assert not broken_by(steps, 3, Faults.LOST_DISKS)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "promise"),
    [
        (Bug.EMPTY_REPLICAS_COUNT, "lost"),
        (Bug.NO_FENCE, "discarded"),
        (Bug.VOTE_BEFORE_SAVE, "returned"),
    ],
)
def test_random_runs_find_planted_bugs(bug, promise):
    runs = (random_run(3, seed) for seed in range(10_000))
    steps = next(each for each in runs if broken_by(each, 3, Faults.LOST_DISKS, [bug]) == promise)
    assert not broken_by(steps, 3, Faults.LOST_DISKS)
