"""What the days of all libraries share. Files, and not the store, say what was sent and done."""

import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import redis
from given import URL, URLS, start

COUNT = int(os.environ["TASKS"])
GROUP = max(1, COUNT // 10)
HAS_SENTINELS = len(URLS) > 1
TRUST = {"ssl_ca_certs": os.environ["CA"], "ssl_cert_reqs": "required"} if os.environ["CA"] else {}
TLS = TRUST and {"ssl": True, **TRUST}
SENTINEL_OPTIONS = {"socket_timeout": 2, "retry": None, **TLS}
SENT, DONE, BEGUN, GATE = map(Path, ("sent", "done", "begun", "gate"))
TIMEOUT_S = 10 if GATE.exists() or SENT.exists() else 600
"""In trouble, clients have to leave a silent node. A script on a large backlog takes longer."""


def text_of(size_bytes):
    return random.Random(0).randbytes(size_bytes // 2).hex()


TEXT = text_of(int(os.environ["TASK_BYTES"]))


def connect(**options):
    if not HAS_SENTINELS:
        return redis.from_url(URL, socket_timeout=TIMEOUT_S, **options)
    nodes = [(each.hostname, each.port) for each in map(urlsplit, URLS)]
    sentinels = redis.Sentinel(nodes, sentinel_kwargs=SENTINEL_OPTIONS, socket_timeout=TIMEOUT_S)
    return sentinels.master_for("mymaster", db=16, **TLS, **options)


def note(file, number):
    with file.open("a") as lines:
        lines.write(f"{number}\n")


def noted(file):
    return {*map(int, file.read_text().split())} if file.exists() else set()


def wait_until(is_true):
    """`run.py` has the deadline."""
    while not is_true():
        time.sleep(0.2)


def do(number, text):
    """The task. In trouble it takes some time, so that the worker is struck while it is busy."""
    BEGUN.touch()
    wait_until(lambda: not GATE.exists())
    time.sleep(0.5 * SENT.exists())
    note(DONE, number)
    return number


def start_worker(module, function="work"):
    return start(0, "-c", f"import {module}; {module}.{function}()")


def backlog(send_one):
    """Send `COUNT` tasks, as many web workers do at once."""
    send_one(0, TEXT)
    with ThreadPoolExecutor(32) as threads:
        return [*threads.map(send_one, range(1, COUNT), [TEXT] * COUNT)]


def send(day, count, text=""):
    first = len(noted(SENT))
    for number in range(first, first + count):
        day.send(number, text)
        note(SENT, number)


def is_refused(day, count, text=""):
    try:
        send(day, count, text)
    except Exception as error:  # libraries have their own classes
        if "maxmemory" not in str(error):
            raise
        return True
    return False


def fill(day, most, size_bytes):
    assert is_refused(day, most, text_of(size_bytes)), "the memory did not get full"


def goes_on(day):
    """Wait until a new task is done, and no earlier one is lost."""
    wait_until(lambda: not is_refused(day, 1))
    wait_until(lambda: max(noted(SENT)) in noted(DONE))
    while lost := noted(SENT) - {*day.interrupted()} - noted(DONE):
        sys.stderr.write(f"missing: {sorted(lost)}\n")
        time.sleep(5)
