"""Tries the alerts and the dashboard of docs/deploy with Prometheus itself.

    PATH=$PATH:/where/prometheus/is .venv/bin/python tests/prometheus/run.py

1. `promtool` checks the files, and plays a fault for each alert: that one fires, and no other.
2. Prometheus scrapes three real nodes, with TLS and disks, of which two are killed. Every metric in
   an alert and every query of the dashboard then returns data, and the alert about unavailable keys
   fires. This takes about two minutes.

`apt install prometheus` has both programs.
"""

import json
import shutil
import subprocess
import sys
import tempfile
import urllib.parse
import urllib.request
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio
import yaml

sys.path.insert(0, str(Path(__file__).parents[2]))

from cluster.client import connect
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from cluster.launch.certificate import make_certificate
from cluster.net.tls.files import TlsFiles, dialling_context
from tests.kit.ports import free_port
from tests.prometheus.faults import plays
from tests.prometheus.files import ALERTS, CONFIG, RULES, metrics_in, queries

PATIENCE_S = 200.0
"""The alert waits for a minute; all else takes some seconds."""


def check_rules(directory):
    """Let promtool check the files, and play the faults."""
    for kind, path in (("rules", ALERTS), ("config", CONFIG)):
        subprocess.run(["promtool", "check", kind, path], check=True)
    played = sorted(Path(__file__).parent.glob("*.yml"))
    for number, play in enumerate(plays(RULES)):
        played.append(directory / f"faults-{number}.json")  # which is YAML, too
        played[-1].write_text(json.dumps({"rule_files": [str(ALERTS)], **play}))
    subprocess.run(["promtool", "test", "rules", *played], check=True)


def config_for(cluster, ca):
    """The configuration of the docs, for these nodes, and quicker."""
    config = yaml.safe_load(CONFIG.read_text())
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config["rule_files"] = [str(ALERTS)]
    [job] = config["scrape_configs"]
    job["static_configs"] = [{"targets": [node.http for node in cluster.nodes]}]
    job |= {"scheme": "https", "tls_config": {"ca_file": ca}}
    return yaml.safe_dump(config)


@asynccontextmanager
async def prometheus(directory, config):
    """A Prometheus of this block alone; yields its address."""
    (directory / "prometheus.yml").write_text(config)
    address = f"127.0.0.1:{free_port()}"
    options = {
        "config.file": directory / "prometheus.yml",
        "storage.tsdb.path": directory / "data",
        "web.listen-address": address,
        "log.level": "error",
    }
    command = ["prometheus", *(f"--{name}={value}" for name, value in options.items())]
    async with trio.open_nursery() as nursery:
        await nursery.start(trio.run_process, command)
        yield f"http://{address}"
        nursery.cancel_scope.cancel()


def ask(address, path, **arguments):
    url = f"{address}/api/v1/{path}?{urllib.parse.urlencode(arguments)}"
    with urllib.request.urlopen(url, timeout=10) as answer:
        return json.load(answer)["data"]


def has_data(address, query):
    """Whether a query returns a number; without data, a ratio is "not a number"."""
    with suppress(OSError):  # it has just been started
        found = ask(address, "query", query=query)["result"]
        return any(each["value"][1] != "NaN" for each in found)
    return False


async def wait_for_scrapes(address, nodes):
    """Wait until Prometheus has scraped all nodes, since it counts only what happens afterwards."""
    while True:
        if has_data(address, f"sum(up) == {nodes}"):
            return
        await trio.sleep(1)


async def work(cache):
    """Use the cluster in all ways that its dashboard shows."""
    for number in range(50):
        await cache.set(f"key {number}", number)
        await cache.get(f"key {number}")
        await cache.get(f"none {number}")
    await cache.incr("count")


async def lose_two_nodes(cluster, address, caches):
    """Kill one node, write what it misses, and kill the next, so that requests fail."""
    await wait_for_scrapes(address, len(cluster.nodes))
    for cache in caches:
        await work(cache)
    await cluster.nodes[2].kill()
    for cache in caches:
        await work(cache)
    await trio.sleep(3)  # Prometheus sees each state
    await cluster.nodes[1].kill()


async def wait_for_data(address, caches):
    """Wait until every query has returned data at some time, and the alert fires."""
    left = {*queries("hypercache"), *(each for rule in RULES for each in metrics_in(rule["expr"]))}
    absent = "unhealthy_actor", "ordered_difference"  # healthy nodes have no such series
    left = {each for each in left if not any(name in each for name in absent)}
    firing = 'ALERTS{alertstate="firing",alertname="HyperCacheKeysUnavailable"}'
    left.add(firing)
    asked = len(left)
    with trio.move_on_after(PATIENCE_S):
        while left:
            for cache in caches:
                with suppress(ClusterError):
                    await cache.set("key", 1)
            await trio.sleep(1)
            left = {query for query in left if not has_data(address, query)}
    if left:
        sys.exit("\n  ".join(["no data for:", *sorted(left)]))
    sys.stdout.write(f"all {asked} queries of the dashboard and the alerts return data\n")


async def try_real_nodes(directory):
    """Scrape three nodes."""
    files = await make_certificate(directory)
    tls = ("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca)
    kept = ("--data-dir", str(directory / "{node}"), "--memory-max", "64MiB")
    redis = ("--resp-ordered", "127.0.0.1:0")
    context = dialling_context(TlsFiles("", "", files.ca))
    async with (
        launch_cluster(3, options=(*tls, *kept, *redis)) as cluster,
        prometheus(directory, config_for(cluster, files.ca)) as address,
        connect(*cluster.addresses, tls=context, direct=True) as direct,
        connect(cluster.addresses[0], tls=context, direct=False) as coordinated,
    ):
        with trio.fail_after(PATIENCE_S):
            await lose_two_nodes(cluster, address, [direct, coordinated])
        await wait_for_data(address, [direct, coordinated])


def main():
    """Run both parts."""
    missing = [name for name in ("prometheus", "promtool") if shutil.which(name) is None]
    if missing:
        sys.exit(f"{' and '.join(missing)} not found on PATH; on Debian: apt install prometheus")
    with tempfile.TemporaryDirectory(prefix="hypercache-prometheus-") as name:
        check_rules(Path(name))
        trio.run(try_real_nodes, Path(name))


if __name__ == "__main__":
    main()
