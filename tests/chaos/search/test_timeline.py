"""The report of a failure shows the calls that decided it."""

import re

import attrs

from chaos.search.timeline import ROWS_SHOWN, conflicts
from chaos.simulated.workers.points import AFTER_REQUEST, BEFORE_REQUEST, Point

WRITES = {"ZADD", "ZREM", "SET", "EXPIRE", "EVALSHA"}


def report(*lines):
    """Each line is like `c1 GET key -> result`; without a result, the call has only begun."""
    points = []
    for at_s, line in enumerate(lines):
        client, name, *words = line.partition(" -> ")[0].split()
        point = Point(
            BEFORE_REQUEST, "app.py:1", "", name.lower(), b"key" * (name in WRITES),
            at_s=at_s, call=" ".join([name, *words]), subjects=tuple(words[:1]),
        )  # fmt: skip
        points.append((client, point))
        if result := line.partition(" -> ")[2]:
            points.append((client, attrs.evolve(point, moment=AFTER_REQUEST, result=result)))
    rows = conflicts(points, [])
    return [" ".join(row.replace("(app.py:1)", "").split()).split(" s ", 1)[-1] for row in rows]


def polls(call, count=50):
    return [f"{client} {call} 0 {n}.5 -> []" for n in range(count) for client in ("c1", "c2")]


def test_polls_are_merged_until_a_write_changes_their_key():
    race = ["c3 ZADD jobs 1 a -> 1", "c1 ZRANGE jobs 0 51 -> [a]", "c1 ZREM jobs a -> 1"]
    assert report(*polls("ZRANGE jobs", 3), *race, *polls("ZRANGE jobs", 2)) == [
        "c1 ZRANGE jobs 0 0.5 -> [] and 2 similar until 4.000 s",
        "c2 ZRANGE jobs 0 0.5 -> [] and 2 similar until 5.000 s",
        *race,
        "c1 ZRANGE jobs 0 0.5 -> [] and 1 similar until 11.000 s",
        "c2 ZRANGE jobs 0 0.5 -> [] and 1 similar until 12.000 s",
    ]


def test_only_identical_calls_are_counted_as_repetitions():
    acks = [f"c1 EVALSHA queue ack {n} -> nil" for n in range(5)]
    assert report("c2 SET queue 1 -> OK", *acks, *["c2 GET queue -> 1"] * 3)[1:] == [
        "c1 EVALSHA queue ack 0 -> nil and 4 similar until 5.000 s",
        "c2 GET queue -> 1 3 times until 8.000 s",
    ]


def test_the_rows_and_the_gaps_add_up_to_all_calls():
    calls = [each for n in range(40) for each in (f"c1 SET k {n} -> OK", *[f"c2 GET k -> {n}"] * 3)]
    counts = [re.search(r"(\d+) (more|times)", row) for row in report(*calls)]
    assert sum(int(each[1]) if each else 1 for each in counts) == len(calls)


def test_a_repeated_write_is_no_poll():
    calls = ["c1 SET k 1 -> OK", "c1 SET k 1 -> OK", "c2 GET k -> 1"]
    assert report(*calls) == calls


def test_scripts_that_find_nothing_are_polls():
    race = ["c1 EVALSHA queue fetch 7 -> [a]", "c2 EVALSHA queue fetch 8 -> [a]"]
    rows = report(*polls("EVALSHA queue fetch"), *race, *polls("EVALSHA queue fetch"))
    assert (len(rows), rows[2:4]) == (6, race)


def test_heartbeats_give_way_to_an_early_race():
    race = ["c1 GET k -> 1", "c2 GET k -> 1", "c1 SET k 2 -> OK", "c2 SET k 2 -> OK"]
    rows = report(*race, *[f"c{1 + n % 2} EXPIRE alive 60 -> 1" for n in range(200)])
    assert (rows[:4], len(rows)) == (race, ROWS_SHOWN + 1)


def test_a_write_that_two_workers_try_is_kept_among_many_others():
    others = [f"c{1 + n % 2} SET k {n} -> OK" for n in range(200)]
    race = ["c1 ZREM jobs a -> 1", "c2 ZREM jobs a -> 0"]
    assert set(race) <= set(report(*others[:100], *race, *others[100:]))


def test_calls_without_a_reply_are_shown_even_without_a_key():
    calls = ["c1 WATCH k -> OK", "c1 UNWATCH -> cancelled"]
    rows = report("c2 GET unrelated -> 1", *calls, "c3 PING")
    assert rows == [*calls, "c3 PING -> no reply"]
