"""What `run.py` gives to a program: a URL for each node, of which the first is its own."""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

URLS = os.environ["REDIS_URLS"].split()
URL = URLS[0]
PATIENCE_S = 120


def start(node, *arguments):
    """Start Python with another node as its own. `run.py` ends it with the program."""
    variables = {**os.environ, "REDIS_URLS": " ".join(URLS[node:] + URLS[:node])}
    return subprocess.Popen([sys.executable, *arguments], env=variables)


def at_each_node(function):
    """Call a function with each URL at the same time; returns the results."""
    with ThreadPoolExecutor(len(URLS)) as threads:
        return [*threads.map(function, URLS)]


def wait_until(is_true):
    until = time.monotonic() + PATIENCE_S
    while not is_true():
        assert time.monotonic() < until, "it did not happen in time"
        time.sleep(0.1)
