"""Which fault points of a library's worker get a systematic run of their own."""

import attrs

from chaos.search.merging import classified
from chaos.search.systematic import FaultTarget
from chaos.simulated.workers.points import AFTER_REQUEST, BEFORE_REQUEST, Point

WRITES = {"SET", "LPUSH", "LPOP", "ZADD", "ZREM", "EVALSHA"}


def distinct(kind, *lines, library="queue.py:1"):
    """Return the calls of c2 and c3 before which the fault is distinct."""
    points, targets = [], []
    for line in lines:
        call, _, result = line.partition(" -> ")
        client, name, *keys = call.split()
        point = Point(
            BEFORE_REQUEST, "app.py:1", "", name.lower(), b"key" * (name in WRITES),
            library=library, call=line, subjects=tuple(keys),
        )  # fmt: skip
        if client != "c1":
            targets.append(FaultTarget(f"{kind}::0", client, 0, "", 0, len(points)))
        after = attrs.evolve(point, moment=AFTER_REQUEST, result=result)
        points += [(client, point), (client, after)]
    return [points[each.visit][1].call for each in classified(targets, points) if each.is_distinct]


SETUP = "c1 LPUSH jobs -> 1"
START = ["c2 PING -> PONG", "c2 SET alive -> OK", "c2 LPOP urgent -> nil"]
JOB = ["c2 LPOP jobs -> a", "c2 ZADD running -> 1", "c2 ZREM running -> 1"]


def test_the_start_polls_and_heartbeats_are_merged():
    assert (
        distinct("crash", SETUP, *START, *JOB, "c2 SET alive -> OK", "c2 LPOP jobs -> nil") == JOB
    )


def test_a_read_of_prepared_data_needs_a_pause_but_no_crash():
    calls = SETUP, *START, "c2 LLEN jobs -> 1", *JOB
    assert distinct("outlast", *calls) == ["c2 LLEN jobs -> 1", *JOB]
    assert distinct("crash", *calls) == JOB


def test_a_worker_that_takes_nothing_from_others_has_no_start():
    assert distinct("crash", *START) == ["c2 SET alive -> OK"]


def test_every_script_is_distinct_once_the_server_knows_it():
    scripts = ["c2 EVALSHA jobs -> [a]", "c2 EVALSHA jobs -> nil"]
    assert distinct("crash", SETUP, "c2 EVALSHA jobs -> NOSCRIPT No such", *scripts) == scripts


def test_the_lines_of_the_application_are_never_merged():
    assert distinct("outlast", SETUP, *START, *JOB, library="") == [*START, *JOB]


def test_a_hold_needs_a_rival():
    assert distinct("hold", *JOB, library="") == []
    assert distinct("hold", *JOB, "c3 PING -> PONG", library="") == [*JOB, "c3 PING -> PONG"]
