"""Fills a shared table, and stops a call at any line, as a signal can stop a worker."""

import sys


def fill(table, hashed, entry, ticket=None):
    """Store an entry; with a ticket, only if its bucket has not changed since."""
    return table.update(hashed, lambda _, now: entry if ticket in (None, now) else None)


def interrupted(call, module, line_number, meanwhile):
    """Run `meanwhile` before the n-th line that `call` executes; returns whether there was one."""
    lines = 0

    def trace(frame, event, _argument):
        nonlocal lines
        if frame.f_code.co_filename != module.__file__:
            return None
        if event == "line":
            lines += 1
            if lines == line_number:
                meanwhile()
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(before)
    return lines >= line_number


def at_every_line(attempt):
    """Call `attempt(1)`, `attempt(2)` and so on, until one was not interrupted."""
    line_number = 1
    while attempt(line_number):
        line_number += 1
    assert line_number > 1
