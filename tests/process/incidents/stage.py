"""Runs three real nodes under load, lets an incident happen, and collects what the tools say."""

import datetime as dt
import json
import sys
import time
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path

import attrs
import trio

from cluster.client.control.link import ask_node
from cluster.launch import launch_cluster
from cluster.process.starting import kept_port, node_environment
from tests.kit.ports import free_ports
from tests.process.incidents.load import Load, MadeCall
from tests.process.incidents.machine import CpuAccount
from tests.process.incidents.network import Network
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

NODES = ("n1", "n2", "n3")
SLOWEST = 50
SHUTDOWN_GAP_S = 0.5
"""Sets the shutdown apart, even in times that were corrected by an inexact clock offset."""
NOTICED_WITHIN_S = 30.0
_NODE = (sys.executable, "-P", str(Path(__file__).with_name("faulty_node.py")))
_CLI = ("-c", "import sys; from cluster.cli.main import main; sys.exit(main())")


@attrs.define
class Truth:
    """What really happened. Times are on the wall clock of this machine."""

    culprits: list[str] = attrs.field(factory=list)
    started_s: float = attrs.field(factory=time.time)
    ready_s: float = 0.0
    since_s: float = 0.0
    until_s: float = 0.0
    stopping_s: float = 0.0
    """Shortly before the stage shut the nodes down."""
    ended_s: float = 0.0
    key: str = ""
    """The key that a user complains about, if there is one."""
    calls: list[MadeCall] = attrs.field(factory=list)
    syncs: dict[str, list] = attrs.field(factory=dict)
    """By node: the start and the duration of each sync."""
    cpu: CpuAccount = attrs.field(factory=CpuAccount)


@attrs.define
class Evidence:
    """The truth, and each tool's JSON output and standard error, by its name in `Stage.ask`."""

    truth: Truth = attrs.field(factory=Truth)
    answers: dict[str, list] = attrs.field(factory=dict)
    warnings: dict[str, list[str]] = attrs.field(factory=dict)

    def save(self, folder):
        (folder / "evidence.json").write_text(json.dumps(attrs.asdict(self)))

    @classmethod
    def load(cls, folder):
        saved = json.loads((folder / "evidence.json").read_text())
        calls = [MadeCall(**each) for each in saved["truth"].pop("calls")]
        cpu = CpuAccount(**saved["truth"].pop("cpu"))
        return cls(
            Truth(**saved["truth"], calls=calls, cpu=cpu), saved["answers"], saved["warnings"]
        )


class Stage:
    """What the script of an incident works with.

    The folder gets `traces/`, `logs/`, `evidence.json` and, if `with_text` is set, the text output
    of each tool as `NAME.txt`. If `patient` is set, nodes and tools have long timeouts.
    """

    def __init__(self, folder, *, with_text, patient):
        self.folder = folder
        self.evidence = Evidence()
        self.truth = self.evidence.truth
        self.network = self.cluster = self.load = None
        self._addresses = []
        self._with_text = with_text
        self._is_patient = patient

    @contextmanager
    def incident(self, *culprits, from_start=False):
        """Mark the period of the incident, and the nodes that are at fault."""
        self.truth.culprits = list(culprits)
        self.truth.since_s = self.truth.started_s if from_start else time.time()
        yield
        self.truth.until_s = time.time()

    @contextmanager
    def defect(self, node, name):
        """Activate one of the `faulty_node.DEFECTS`."""
        switch = self.folder / "logs" / f"{node}.{name}"
        switch.touch()
        try:
            yield
        finally:
            switch.unlink()

    async def leader(self):
        """Return the node that leads the database of the ordered port."""
        answer = await ask_node(self.cluster.nodes[0].ws, "databases", {}, PATIENCE_S)
        (row,) = (each for each in answer["databases"] if each.get("leader"))
        return self.cluster.node(row["leader"])

    async def ask_doctor(self):
        await self.ask("doctor", *self._hypercache(), "doctor")

    async def wait_for_story(self, kind):
        """Give the nodes some time to notice a lasting problem."""
        with trio.move_on_after(PATIENCE_S if self._is_patient else NOTICED_WITHIN_S):
            while True:
                done = await _run(*self._hypercache(), "story", "--json")
                if any(row.get("kind") == kind for row in json.loads(done.stdout)["rows"]):
                    return
                await trio.sleep(2)

    async def ask(self, name, *arguments):
        """Run a tool as an operator would, and keep its answer."""
        async with trio.open_nursery() as nursery:
            if self._with_text:
                nursery.start_soon(self._save_text, name, arguments)
            done = await _run(*arguments, "--json")
        assert b"Traceback" not in done.stderr, done.stderr.decode()
        self.evidence.answers.setdefault(name, []).extend(_json_values(done.stdout.decode()))
        self.evidence.warnings.setdefault(name, []).extend(done.stderr.decode().splitlines())

    async def _save_text(self, name, arguments):
        done = await _run(*arguments)
        with (self.folder / f"{name}.txt").open("ab") as file:
            file.write(done.stderr + done.stdout)

    def _hypercache(self):
        """Return the arguments of Python that run the command against these nodes."""
        targets = (word for each in self._addresses for word in ("--target", each))
        return *_CLI, *targets, *(("--timeout", f"{PATIENCE_S:g}s") if self._is_patient else ())

    @asynccontextmanager
    async def running(self, options, own_options, *, relayed):
        """Run the nodes and the load. After the block, ask for the story and read the traces."""
        (self.folder / "traces").mkdir(parents=True)
        async with trio.open_nursery() as background:
            self.network = Network(background) if relayed else None
            async with self._nodes(options, own_options) as self.cluster:
                background.start_soon(self.truth.cpu.watch, self.cluster.nodes)
                self.truth.ready_s = time.time()
                self.load = Load(self.cluster.nodes, self._addresses)
                self.truth.calls = self.load.calls
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self.load.run)
                    yield
                    self.load.stop()
                await self.ask("story", *self._hypercache(), "story", "--limit", "1000")
                self.truth.stopping_s = time.time()
                await trio.sleep(SHUTDOWN_GAP_S)
            background.cancel_scope.cancel()
        self.truth.ended_s = time.time()
        self.truth.syncs = {node: self._syncs_of(node) for node in NODES}
        await self._read_traces()
        self.evidence.save(self.folder)

    @asynccontextmanager
    async def _nodes(self, options, own_options):
        binds = [(f"127.0.0.1:{port}", "127.0.0.1:0") for port in free_ports(len(NODES))]
        common = (
            "--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0",
            "--trace", f"{self.folder}/traces/{{node}}.trace",
            "--switches", f"{self.folder}/logs/{{node}}",
            *(UNHURRIED if self._is_patient else ()),
            *(each.replace("{folder}", str(self.folder)) for each in options),
        )  # fmt: skip
        with ExitStack() as kept:
            for bind, _ in binds:
                kept.enter_context(kept_port(bind))
            own = []
            for node, (bind, _) in zip(NODES, binds, strict=True):
                self._addresses.append(
                    await self.network.relay(node, bind) if self.network else bind
                )
                own.append(("--advertise", self._addresses[-1], *own_options.get(node, ())))
            async with launch_cluster(
                options=common,
                own_options=own,
                binds=binds,
                command=_NODE,
                log_dir=self.folder / "logs",
            ) as cluster:
                for node in cluster.nodes:  # after a restart, it must not bypass the relays
                    node.seeds = tuple(self._addresses)
                yield cluster

    def _syncs_of(self, node):
        lines = (self.folder / "logs" / f"{node}.syncs").read_text().splitlines()
        return [[*map(float, each.split())] for each in lines]

    async def _read_traces(self):
        reader = ("-m", "actors", str(self.folder / "traces"))
        period = ("--since", _utc(self.truth.since_s), "--until", _utc(self.truth.until_s))
        await self.ask("story-files", *reader, "--story", "1000")
        # Only the table shows where nodes stopped.
        table = await _run(*reader, "--story", "1000", "--until", _utc(self.truth.stopping_s))
        self.evidence.answers["story-table"] = table.stdout.decode().splitlines()
        await self.ask("slow", *reader, "--slow", str(SLOWEST), *period)
        await self.ask("failed", *reader, "--failed", "1000", *period)
        if self.truth.key:
            await self.ask("key", *reader, "--key", self.truth.key)


async def _run(*arguments):
    with trio.fail_after(PATIENCE_S):
        return await trio.run_process(
            [sys.executable, "-P", *arguments],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            env=node_environment(),
        )


def _json_values(text):
    decoder = json.JSONDecoder()
    while text := text.lstrip():
        value, end = decoder.raw_decode(text)
        yield value
        text = text[end:]


def _utc(wall_s):
    return f"{dt.datetime.fromtimestamp(wall_s, dt.UTC):%Y-%m-%dT%H:%M:%S.%f}"
