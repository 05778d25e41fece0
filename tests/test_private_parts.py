"""Nodes use no private APIs of trio, trio-websocket or wsproto."""

import ast
import re
import subprocess
import sys
from functools import cache
from importlib import import_module
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
LIBRARIES = ("trio", "trio_websocket", "wsproto")
PRIVATE_PATH = re.compile(rf"({'|'.join(LIBRARIES)})(\.\w+)*\._[^\W_][\w.]*")

OUTSIDE_OF_NODES = {
    # Seeds the order of tasks in simulations.
    "actors/testing/_scheduler.py": {"trio._core._run", "_r", "_ALLOW_DETERMINISTIC_SCHEDULING"},
    # Runs in a forked child, to detach it from its parent's event loop.
    "cluster/net/forking.py": {"trio._core._run", "_epoll", "_reentry_queue"},
}


@cache
def private_names():
    """Return the private names that the libraries define."""
    return {
        name
        for library in LIBRARIES
        for path in Path(import_module(library).__file__).parent.rglob("*.py")
        if "_tests" not in path.parts
        for name in re.findall(r"(?:self\.|def |class |\n *)(_[^\W_]\w*)", path.read_text())
    }


def private_uses(source):
    """Return the libraries' private names that appear in imports, attributes or strings."""
    names = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute):
            if node.attr[0] == "_" and getattr(node.value, "id", "") not in ("self", "cls"):
                names |= {node.attr, ast.unparse(node)}
        elif isinstance(node, ast.Import):
            names |= {each.name for each in node.names}
        elif isinstance(node, ast.ImportFrom):
            names |= {f"{node.module}.{each.name}" for each in node.names}
        elif isinstance(node, (ast.Call, ast.Assign, ast.AnnAssign)):
            values = node.args if isinstance(node, ast.Call) else [node.value]
            names |= {str(each.value) for each in values if isinstance(each, ast.Constant)}
    return {each for each in names if each in private_names() or PRIVATE_PATH.fullmatch(each)}


@pytest.mark.parametrize(
    "source",
    [
        "from trio._core._run import wait_all_tasks_blocked",
        "from trio_websocket import _impl",
        "import trio._core",
        "trio._core.current_task()",
        "import_module('trio._core._run')",
        "task._runner.runq",
        "self._websocket._stream_lock",
        "getattr(connection, '_proto')",
    ],
)
def test_each_way_to_a_private_part_is_found(source):
    assert private_uses(source)


@pytest.mark.process
def test_only_code_outside_of_nodes_names_private_parts():
    found = {
        path.relative_to(ROOT).as_posix(): uses
        for top in ("actors", "cluster")
        for path in (ROOT / top).rglob("*.py")
        if (uses := private_uses(path.read_text()))
    }
    assert found == OUTSIDE_OF_NODES


@pytest.mark.process
def test_a_node_loads_neither_the_seeded_scheduler_nor_pytest():
    code = (
        "import sys, trio, cluster.node, cluster.environment as it;"
        "trio.run(it.RealEnvironment(1, None).wait_until_idle); print(*sys.modules)"
    )
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True, cwd=ROOT).split()
    assert "trio.testing" in loaded
    assert not {"actors.testing", "pytest"} & set(loaded)
