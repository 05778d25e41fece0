"""Counts the work of some code, for tests that must not depend on timing."""

import gc
import sys
from collections import Counter
from contextlib import contextmanager


@contextmanager
def counted_events():
    """Give a counter of the trace events, such as "call" and "line", of the calls in the block.

    The garbage collector is off meanwhile, or the finalizers of earlier tests would count too.
    """
    events, before, was_collecting = Counter(), sys.gettrace(), gc.isenabled()

    def count(_frame, event, _argument):
        events[event] += 1
        return count

    gc.disable()
    sys.settrace(count)
    try:
        yield events
    finally:
        sys.settrace(before)
        if was_collecting:
            gc.enable()
