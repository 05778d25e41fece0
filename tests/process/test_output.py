"""Output without a reader: the program continues, and missing lines are counted."""

import errno
import os
import threading

import pytest

from cluster.core.telemetry.metrics import Counter
from cluster.process.output import Outlet

PATIENCE_S = 30.0


class Pipe:
    """A pipe with an outlet at one end; `gaps` are the reported gaps."""

    def __init__(self, **limits):
        self.reader, self.writer = os.pipe()
        self.gaps = []
        self.told = threading.Event()
        self.out = Outlet(self.writer, self._on_gap, **limits)

    def _on_gap(self, lines):
        self.gaps.append(lines)
        self.out.write(f"{lines} missing\n")
        self.told.set()

    def fill(self):
        """Write until the system accepts nothing more."""
        os.set_blocking(self.writer, False)
        try:
            while True:
                os.write(self.writer, b"x")
        except BlockingIOError:
            os.set_blocking(self.writer, True)

    def close_reader(self):
        if self.reader is not None:
            os.close(self.reader)
            self.reader = None

    def read_to(self, end):
        text = b""
        while not text.endswith(end):
            text += os.read(self.reader, 1 << 16)
        return text.lstrip(b"x").decode()


def raising(error):
    def call(*_):
        raise error

    return call


@pytest.fixture
def pipe():
    made = Pipe(waiting_bytes_max=100)
    yield made
    made.close_reader()  # which frees a thread that is stuck
    made.out.end(PATIENCE_S)
    os.close(made.writer)


def test_lines_come_in_order_and_whole(pipe):
    pipe.out.write("one\ntw")
    pipe.out.write("o\nthree")
    assert pipe.read_to(b"two\n") == "one\ntwo\n"
    pipe.out.flush()
    assert pipe.read_to(b"three") == "three"


@pytest.mark.slow
def test_a_reader_that_stands_still_costs_lines_and_nothing_else(pipe):
    """11 lines of 9 bytes fit into the 100 bytes that may wait; the other 39 are dropped."""
    pipe.fill()
    for number in range(50):
        pipe.out.write(f"line {number:3}\n")
    assert pipe.out.dropped.value == 39
    text = pipe.read_to(b"missing\n")
    assert text == "".join(f"line {number:3}\n" for number in range(11)) + "39 missing\n"
    pipe.out.write("after\n")
    assert pipe.read_to(b"after\n") == "after\n"
    assert pipe.gaps == [39]


def test_a_reader_that_has_gone_costs_lines_and_nothing_else(pipe):
    pipe.close_reader()
    for number in range(3):
        pipe.out.write(f"{number}\n")
        pipe.out.end(PATIENCE_S)
    assert pipe.out.dropped.value == 3
    assert pipe.gaps == [], "nobody is there to be told"


def test_lost_lines_are_reported_once_the_output_has_room_again(monkeypatch, pipe):
    full = True
    write = os.write

    def fail(descriptor, data):
        if full and descriptor == pipe.writer:
            raise OSError(errno.ENOSPC, "no space")
        return write(descriptor, data)

    monkeypatch.setattr(os, "write", fail)
    pipe.out.write("lost\nlost\n")
    pipe.out.end(PATIENCE_S)
    full = False
    pipe.out.write("kept\n")
    assert pipe.read_to(b"missing\n") == "kept\n2 missing\n"


def test_a_system_without_threads_to_spare_costs_lines_and_nothing_else(monkeypatch, pipe):
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", raising(RuntimeError("can't start new thread")))
        pipe.out.write("lost\n")
    pipe.out.write("kept\n")
    assert pipe.read_to(b"missing\n") == "kept\n1 missing\n"


@pytest.mark.slow
def test_the_end_waits_for_a_slow_reader_but_not_for_ever(pipe):
    pipe.fill()
    pipe.out.write("last words\n")
    pipe.out.end(0.01)
    ending = threading.Thread(target=pipe.out.end, args=(PATIENCE_S,))
    ending.start()
    assert pipe.read_to(b"words\n") == "last words\n"
    ending.join(PATIENCE_S)
    assert not ending.is_alive()


def test_lines_dropped_before_the_counter_is_attached_are_counted(pipe):
    pipe.close_reader()
    pipe.out.write("a\n")
    pipe.out.end(PATIENCE_S)
    counter = Counter()
    pipe.out.count_in(counter)
    pipe.out.write("b\n")
    pipe.out.end(PATIENCE_S)
    assert counter.value == 2
