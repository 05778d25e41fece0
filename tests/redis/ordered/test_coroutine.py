"""A long transaction completes even if it gets no stack of its own."""

import threading

from cluster.redis.ordered.coroutine import as_coroutine


def count(pause):
    for each in range(2):
        pause(each)
    return "done"


def steps():
    yield (yield from as_coroutine(count))


def test_a_function_runs_without_pauses_if_no_thread_can_start(monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    assert [*steps()] == [0, 1, "done"]
    monkeypatch.setattr(threading.Thread, "start", refuse)
    assert [*steps()] == ["done"]
