"""The world of node processes that the run has started: a crash is SIGKILL, a pause is SIGSTOP."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from actors import InjectedCrash
from chaos.processes.orders import PAUSE, RESUME
from chaos.processes.remote import COUNT, NodeAccess, RemoteWorld
from chaos.world.base import CRASHED
from cluster.config.redis_ports import PortKind
from cluster.launch import LocalCluster, NodeProcess

TRACE_SUFFIX: Final = ".trace"


class ProcessWorld(RemoteWorld):
    """A cluster of node processes on this machine."""

    def __init__(
        self,
        seed: int,
        local: LocalCluster,
        nursery: trio.Nursery,
        trace_dir: Path,
        access: NodeAccess | None = None,
    ) -> None:
        """Take over a cluster that is ready.

        Args:
            seed: seeds the choices of clients and of faults.
            local: the cluster; its nodes were started with `--chaos`.
            nursery: runs the background tasks.
            trace_dir: where the nodes write their traces.
            access: how clients and control requests reach the nodes.
        """
        self._local: Final = local
        self._trace_dir: Final = trace_dir
        self._lives: Final[dict[str, int]] = {}
        self._ended_on_purpose: Final[set[int]] = set()
        super().__init__(seed, local.nodes, nursery, access or NodeAccess())
        for process in local.nodes:
            self.spawn(self._watch, process)

    def _processes(self) -> Sequence[NodeProcess]:
        return self._local.nodes

    def _process(self, node: str) -> NodeProcess:
        return self._local.node(node)

    async def _watch(self, process: NodeProcess) -> None:
        """Report the end of this process as a failure if no scenario call caused it."""
        pid = process.pid
        code = await process.wait()
        if pid in self._ended_on_purpose:
            return
        reason = process.log_tail(1)  # a failing node's last line says why it exits
        if f": {InjectedCrash.__name__}: " in reason:
            self.evictions.ended(process.id)
            self._to_state(process.id, CRASHED)
            self.event("node", f"{process.id} ends: {reason}", process.id)
            self._order_queues[process.id].forget()
            self._end_faults_of(process.id)
        else:
            self.node_failed(process.id, f"its process exited with code {code}")

    def pid(self, node: str) -> int:
        """Return the process id of a node."""
        return self._local.node(self.node(node)).pid

    def close(self) -> None:
        """End the run: processes that end from now on are no failures."""
        super().close()
        self._ended_on_purpose.update(self._local.pids)

    def _pause(self, node: str) -> None:
        if self._tallies:
            self._give(node, COUNT)  # a paused node cannot report its hits
        self._give(node, PAUSE)

    def _resume(self, node: str) -> None:
        self._give(node, RESUME)

    async def _crash(self, node: str) -> None:
        await self.count_hits(node)
        process = self._expect_end(node)
        await process.kill()
        self._order_queues[node].forget()

    async def _stop_node(self, node: str) -> None:
        await self.count_hits(node)
        process = self._expect_end(node)
        await process.terminate()
        self._order_queues[node].forget()

    def _expect_end(self, node: str) -> NodeProcess:
        process = self._local.node(node)
        self._ended_on_purpose.add(process.pid)
        return process

    async def _restart(self, node: str) -> None:
        process = self._local.node(node)
        self._keep_trace(node)
        await process.start(process.ws, process.http or "off", process.seeds)
        await process.wait_listening()
        self.spawn(self._watch, process)
        for fault_id, rule in self._active_rules.items():
            if node in rule.sources | rule.targets:
                self._begin(fault_id, rule, node)

    async def _add_node(self, node: str) -> None:
        process = await self._local.add(node)
        self._start_order_queue(process)
        self.spawn(self._watch, process)
        for fault_id, rule in self._active_rules.items():
            if node in rule.sources | rule.targets:
                self._begin(fault_id, rule, *sorted(rule.sources | rule.targets))
        if self.redis_ports:
            self._statuses[node] = {port: getattr(process, port) for port in PortKind}

    def _keep_trace(self, node: str) -> None:
        """Rename the trace of the last process, since the next one overwrites the file."""
        life = self._lives[node] = self._lives.get(node, 0) + 1
        path = self._trace_dir / f"{node}{TRACE_SUFFIX}"
        if path.exists():
            path.rename(self._trace_dir / f"{node}.{life}{TRACE_SUFFIX}")
