"""Measure the memory that an object retains.

`tracemalloc` also counts what other threads allocate, so it only suits generous bounds.
"""

import gc
import sys
from types import FunctionType, ModuleType

SHARED = (type, FunctionType, ModuleType)


def reachable(root):
    """Return the objects that `root` keeps alive, without following classes or code."""
    found, pending = {}, [root]
    while pending:
        each = pending.pop()
        if id(each) not in found and not isinstance(each, SHARED):
            found[id(each)] = each
            pending += gc.get_referents(each)
    return list(found.values())


def retained_bytes(root):
    return sum(map(sys.getsizeof, reachable(root)))
