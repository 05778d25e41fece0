"""Routes and commands answer with the status codes and JSON types of earlier releases.

Real nodes of each release go through the same situations: idle, direct traffic, stalled actors and
a dead peer. Stored output cannot show this, because it comes from healthy simulated nodes.
"""

import itertools
import json
import urllib.request
from collections import defaultdict
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import cache, partial
from unittest.mock import patch

import attrs
import pytest
import trio

from cluster.client import connect
from cluster.client.machine import health
from cluster.client.machine.core import KEYS_BEFORE_DIRECT
from cluster.core.telemetry.history import STEP_S
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from cluster.management.control.overview import INTERVAL_S
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT, lay_out, python_with
from tests.process.kit.breaking import ask_http, page, states_at, wait_until
from tests.process.kit.raw import PATIENCE_S
from tests.released.stored_output import fields_of

TODAY = "today"
OPTIONS = ("--chaos", "--probe-interval", "3s", "--probe-timeout", "3s", "--request-timeout", "4s")
NODES = ("n1", "n2", "n3")
COMMANDS = ("status", "ring", "top", "doctor")
STALLED = ("replicator", "hint_queue", "ring_keeper")
EXCEPTIONS = {
    "eda9f07ec": {},
}
"""For each release, patterns of the lines of `changes` that are intended, and why."""


@attrs.define
class Answers:
    """What one route or command has answered in one situation.

    Attributes:
        codes: status or exit codes.
        types: the JSON types at each path.
    """

    codes: set = attrs.field(factory=set)
    types: dict = attrs.field(factory=lambda: defaultdict(set))

    def add(self, code, *documents):
        self.codes.add(code)
        for field in (field for each in documents for field in fields_of(by_node(each))):
            path, _, kind = field.rpartition(" ")
            self.types[path].add(kind)
        return self


def by_node(value):
    """Turn arrays of nodes into objects, so that one node's row cannot make up for another's."""
    if isinstance(value, dict):
        return {name: by_node(each) for name, each in value.items()}
    if not isinstance(value, list):
        return value
    rows = [by_node(each) for each in value]
    if rows and all(isinstance(each, dict) and each.get("id") in NODES for each in rows):
        return {each["id"]: each for each in rows}
    return rows


def changes(earlier, later):
    """Yield a line for each answer that a program for the earlier release would not expect."""
    for name, before in earlier.items():
        after = later.get(name, Answers())
        if before.codes.isdisjoint(after.codes):
            yield f"{name}: code {sorted(before.codes)} became {sorted(after.codes)}"
            continue
        for path, kinds in before.types.items():
            found = after.types.get(path, set())
            if not found:
                parent = path.rpartition(".")[0]
                is_row = path.endswith("[]")  # an array may be empty
                if path == "$" or (not is_row and "object" in after.types.get(parent, ())):
                    yield f"{name}: {path} is missing"
            elif found == {"null"} and name.startswith("idle"):
                continue  # only our own questions could have been measured
            # A figure may be null until it is measured, but not throughout.
            elif kinds != {"null"} and not (found - {"null"} or found) <= kinds:
                yield f"{name}: {path} was {sorted(kinds)} and is {sorted(found)}"


class Observer:
    """Asks n1 for all JSON routes, and runs the commands of some releases against it.

    Attributes:
        answers: for each of those releases, the `Answers` by situation and question.
    """

    def __init__(self, node, routes, sources):
        self._node, self._routes, self._sources = node, routes, sources
        self.answers = {release: defaultdict(Answers) for release in sources}

    async def look(self, situation, after_s=INTERVAL_S + 1):
        await trio.sleep(after_s)  # until the history and the cached overview reflect it
        for _ in range(2):
            async with trio.open_nursery() as nursery:
                for route in self._routes:
                    nursery.start_soon(self._get, situation, route)
        for release in self._sources:
            async with trio.open_nursery() as nursery:
                for command in COMMANDS:
                    nursery.start_soon(self._run, situation, release, command)

    async def _get(self, situation, route):
        status, body = await ask_http(self._node, route)
        for answers in self.answers.values():
            answers[f"{situation}, {route}"].add(status, json.loads(body))

    async def _run(self, situation, release, command):
        program = (*python_with(self._sources[release]), "-m", "cluster")
        with trio.fail_after(PATIENCE_S):
            ran = await trio.run_process(
                [*program, command, "--json", "--target", self._node.ws],
                capture_stdout=True,
                capture_stderr=True,
                check=False,
            )
        assert b"Traceback" not in ran.stderr
        documents = map(json.loads, ran.stdout.splitlines())
        self.answers[release][f"{situation}, {command}"].add(ran.returncode, *documents)


async def json_routes_of(node):
    """Return the routes for monitoring that need no argument."""
    paths = (await page(node, "/openapi.json"))["paths"]
    return [
        path
        for path, methods in paths.items()
        if not path.startswith(("/v1/", "/internal/", "/openapi"))
        and "get" in methods
        and "application/json" in methods["get"]["responses"]["200"]["content"]
    ]


async def send_direct_traffic(cluster):
    async with connect(*cluster.addresses, timeout=PATIENCE_S) as client:
        for number in range(8 * KEYS_BEFORE_DIRECT):  # the first calls are coordinated
            await client.delete(f"key:{number}")
        for number in itertools.count():
            with suppress(ClusterError):  # the faults are not meant to spare it
                await client.set(f"key:{number % 50}", number)
                await client.get(f"key:{number % 50}")
            await trio.sleep(0.02)


async def inject(node, action, actor):
    order = json.dumps({"action": action, "actor": actor}).encode()
    post = partial(urllib.request.urlopen, f"http://{node.http}/dist/faults", order, PATIENCE_S)
    (await trio.to_thread.run_sync(post)).close()


async def sees_dead(node, peer):
    return (await states_at(node))[peer.id] == "dead"


async def observe(source, command_sources):
    command = (*python_with(source), "-m", "cluster.node")
    async with (
        launch_cluster(3, options=OPTIONS, command=command) as cluster,
        trio.open_nursery() as nursery,
    ):
        first, _, last = cluster.nodes
        observer = Observer(first, await json_routes_of(first), command_sources)
        await observer.look("idle", after_s=3 * STEP_S)
        nursery.start_soon(send_direct_traffic, cluster)
        await observer.look("direct traffic", after_s=4 * STEP_S)
        for actor in STALLED:
            await inject(first, "freeze", actor)
            await observer.look(f"stalled {actor}")
            await inject(first, "thaw", actor)
        await last.kill()
        await wait_until(sees_dead, first, last)
        await observer.look("dead peer")
        nursery.cancel_scope.cancel()
    return observer.answers


@pytest.fixture(scope="module")
def answers_of(tmp_path_factory):
    """A function that returns the answers of one release's nodes to another one's commands."""

    @cache
    def source_of(release):
        if release == TODAY:
            return ROOT
        folder = tmp_path_factory.mktemp(release)
        lay_out(folder, release)
        return folder / "earlier"

    @cache
    # On a busy machine, a late answer would hand calls over to a coordinator.
    @patch.multiple(health, USUAL_MIN_S=health.USUAL_MAX_S, LATE_MIN_S=health.LATE_MAX_S)
    def observed(nodes):
        releases = (TODAY, LAST_RELEASE)
        return trio.run(observe, source_of(nodes), {each: source_of(each) for each in releases})

    return lambda nodes, commands=None: observed(nodes)[commands or nodes]


@pytest.mark.process
@pytest.mark.nightly
def test_only_intended_answers_have_changed(answers_of):
    lines = [*changes(answers_of(LAST_RELEASE), answers_of(TODAY))]
    patterns = EXCEPTIONS.get(LAST_RELEASE, {})
    unexpected = [x for x in lines if not any(fnmatchcase(x, each) for each in patterns)]
    assert not unexpected, "\n".join(unexpected)
    assert [each for each in patterns if not any(fnmatchcase(x, each) for x in lines)] == []


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.parametrize(("nodes", "commands"), [(TODAY, LAST_RELEASE), (LAST_RELEASE, TODAY)])
def test_commands_work_with_nodes_of_the_adjacent_release(answers_of, nodes, commands):
    earlier = answers_of(LAST_RELEASE)
    of_commands = {name: each for name, each in earlier.items() if name.split()[-1] in COMMANDS}
    assert [*changes(of_commands, answers_of(nodes, commands))] == []


@pytest.mark.parametrize(
    ("code", "document", "count"),
    [
        (200, {"p99": 2, "rows": [], "loss": {"keys": 1}, "new": 1}, 0),
        (200, {"p99": 2, "rows": [{"keys": None}, {"keys": 2}], "loss": None}, 0),
        (504, {"p99": 1, "rows": [{"keys": 1}], "loss": None}, 1),
        (200, {"p99": None, "rows": [{"keys": "1"}], "loss": None}, 2),
        (200, {"rows": [{}]}, 3),
    ],
)
def test_changes_are_counted(code, document, count):
    earlier = Answers().add(200, {"p99": 0.1, "rows": [{"keys": 1}], "loss": None})
    assert len([*changes({"": earlier}, {"": Answers().add(code, document)})]) == count
