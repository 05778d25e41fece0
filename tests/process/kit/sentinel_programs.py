"""Uses django-redis and Celery as docs/reference/redis.md says; the arguments are the sentinels.

For each line of input, both store it, read the one before, and print the node that they use.
"""

import re
import sys
from pathlib import Path

import celery
import django.conf
import redis
from django.core.cache import cache

from cluster.net.addresses import parse_address

ATTEMPTS = 10
MANUAL = (Path(__file__).parents[3] / "docs/reference/redis.md").read_text()


def repeated(function, *arguments):
    """The command that is under way when a node fails is lost."""
    for _ in range(ATTEMPTS):
        try:
            return function(*arguments)
        except redis.ConnectionError, redis.TimeoutError:
            continue
    raise AssertionError("the client finds no node")


def main():
    app = celery.Celery()
    names = {"app": app, "nodes": [parse_address(each) for each in sys.argv[1:]]}
    for block in re.findall(r"```python\n(.*?)```", MANUAL, re.DOTALL):
        if "SENTINELS" in block or "sentinel://" in block:
            exec(block, names)
    django.conf.settings.configure(**{name: names[name] for name in names if name.isupper()})
    before = None
    for line in sys.stdin:
        repeated(cache.set, line.strip(), line)
        repeated(app.backend.mark_as_done, line.strip(), line)
        if before:
            assert repeated(cache.get, before.strip()) == before
            assert repeated(app.backend.get_result, before.strip()) == before
        before = line
        clients = cache.client.get_client(), app.backend.client
        print(*(repeated(each.info, "server")["hypercache_node"] for each in clients), flush=True)  # noqa: T201


if __name__ == "__main__":
    main()
