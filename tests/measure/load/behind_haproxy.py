"""Runs `python -m cluster.bench --overload` with the manual's HAProxy in front of the Redis ports.

    python tests/measure/load/behind_haproxy.py redis queue restart slow

It needs `haproxy` on the path, which spreads the connections over the nodes here. Clients have one
address, and reuse any idle connection. So a slow node gets fewer commands, and a node that starts
gets none before it is ready.
"""

import sys
import tempfile
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

sys.path.insert(0, str(Path(__file__).parents[3]))

from cluster.bench.main import main
from cluster.bench.overload import trials
from cluster.bench.overload.callers import open_callers
from tests.redis.applications.balancer import haproxy


@asynccontextmanager
async def open_balanced_callers(setup, nodes, clients):
    """Open as many pools of connections as without HAProxy, all to its address."""
    assert setup.kind.uses_redis, "name the loads redis and queue only"
    servers = [SimpleNamespace(id=it.id, http=it.http, resp_ordered=it.resp) for it in nodes]
    with tempfile.TemporaryDirectory() as folder, haproxy(servers, folder, spreads=True) as port:
        balancer = SimpleNamespace(resp=f"127.0.0.1:{port}")
        async with open_callers(setup, [balancer] * len(nodes), clients) as callers:
            yield callers


if __name__ == "__main__":
    with patch.object(trials, "open_callers", open_balanced_callers):
        sys.exit(main(["--overload", *sys.argv[1:]]))
