import itertools
import random

from chaos.explore.history import ATOMICS, READS, KeyOperation, has_order


def done(kind, began, ended, value=0, result=None, outcome="ok"):
    return KeyOperation("n1", kind, "x", "Q", began, value, None, ended, outcome, result)


def test_a_long_write_takes_effect_once():
    history = [done("set", 0, 99, 7), done("get", 1, 2, result=7), done("delete", 3, 4)]
    assert has_order([*history, done("get", 5, 6)])
    assert not has_order([*history, done("get", 5, 6, result=7)])


def test_a_write_may_take_effect_after_its_timeout_but_not_after_its_refusal():
    reads = [done("get", 2, 3), done("get", 4, 5, result=7)]
    assert has_order([done("set", 0, 1, 7, outcome="unknown"), *reads])
    assert not has_order([done("set", 0, 1, 7, outcome="failed"), *reads])


def explains(order):
    held = None
    for each in order:
        held, result = each.apply(held)
        if result != each.result:
            return False
    return all(a.began < b.ended for a, b in itertools.combinations(order, 2))


def test_the_judge_agrees_with_trying_every_permutation():
    rng, verdicts = random.Random(1), set()
    for _ in range(500):
        times, history, held = rng.sample(range(8), 8), [], None
        for at in range(4):
            kind = rng.choice(("set", "set", *READS, *ATOMICS))
            history.append(done(kind, *sorted(times[2 * at : 2 * at + 2]), at + 1))
            held, history[-1].result = history[-1].apply(held)
        verdict = has_order(sorted(history, key=lambda each: each.began))
        assert verdict == any(map(explains, itertools.permutations(history)))
        verdicts.add(verdict)
    assert verdicts == {True, False}
