"""Simulates a process that has reached its limit of threads."""

import itertools

from trio._core._thread_cache import THREAD_CACHE


def refuse_a_thread(monkeypatch, granted=0):
    """Let trio hand `granted` jobs to threads, and fail to start one for the next job only."""
    start, jobs = type(THREAD_CACHE).start_thread_soon, itertools.count()

    def start_or_refuse(*arguments):
        if next(jobs) == granted:
            raise RuntimeError("can't start new thread")
        start(*arguments)

    monkeypatch.setattr(type(THREAD_CACHE), "start_thread_soon", start_or_refuse)
