"""Plays every order of operations on three nodes of which some run an earlier commit.

    python tests/process/kit/mixed_releases.py COMMIT n1 n3

Operations that nodes of the first release do not know, or perform in another way, are left out.
Before that, the nodes of this release restart among the earlier ones, and refuse to change the
ring, which all nodes would have to support. Packages that only the earlier commit needs are
searched in PYTHONPATH.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import trio

ROOT = Path(__file__).parents[3]
sys.path.insert(0, str(ROOT))

from cluster.client.control.link import ask_node  # noqa: E402
from cluster.errors import InvalidValue  # noqa: E402
from cluster.launch import launch_cluster  # noqa: E402
from tests.process.cluster.test_mixed_operations import LEVELS, ORDERS, differences  # noqa: E402

ANSWER_S = 15.0
NEWER = {"expire", "persist", "touch"}


def lay_out(folder, commit, earlier):
    """Create a directory for each node that contains the source of its release."""
    source = folder / "earlier"
    source.mkdir()
    files = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, capture_output=True)
    subprocess.run(["tar", "-x", "-C", source], input=files.stdout, check=True)
    for node in ("n1", "n2", "n3"):
        (folder / node).symlink_to(source if node in earlier else ROOT)


async def keeps_its_ring(cluster, earlier):
    """Restart the newer nodes; return whether they refuse ring changes, which older nodes do
    not know.
    """
    later = [node for node in cluster.nodes if node.id not in earlier]
    for node in later:
        await node.restart()
    for node in later:
        try:
            await ask_node(node.ws, "change", {"weights": f"{node.id}=2"}, ANSWER_S)
        except InvalidValue as refused:
            print(f"{node.id}: {refused}")  # noqa: T201
            if "release" not in str(refused):
                return False
        else:
            return False
    return True


async def main(folder, commit, *earlier):
    lay_out(folder, commit, earlier)
    further = os.environ.get("PYTHONPATH", "")
    python = ("env", f"PYTHONPATH={folder}/{{node}}:{further}", sys.executable, "-P")
    orders = [order for order in ORDERS if not NEWER.intersection(order)]
    async with launch_cluster(3, command=(*python, "-m", "cluster.node")) as cluster:
        found = not await keeps_its_ring(cluster, earlier)
        for name in LEVELS:
            wrong = await differences(cluster, name, orders)
            lines = [f"{name}: {len(wrong)} of {len(orders)} differ", *wrong[:5]]
            print("\n  ".join(lines))  # noqa: T201
            found += len(wrong)
    return found


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(trio.run(main, Path(directory), *sys.argv[1:]) > 0)
