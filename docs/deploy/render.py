"""Renders the three kustomize folders from the Helm chart: `python docs/deploy/render.py`.

`kubernetes` is the base. Each of the others holds the objects that differ from the folder before.
"""

import hashlib
import re
import subprocess
from pathlib import Path

DEPLOY = Path(__file__).parent
CHART = DEPLOY / "helm"
SECRET = "auth.existingSecret=hypercache-auth"  # noqa: S105 - a name
CLAIM = "PersistentVolumeClaim/hypercache-backups"
"""It is in no kustomization, or `kubectl delete --kustomize` would delete the backups."""
VALUES = {
    "kubernetes": f"{SECRET},redis.orderedPort=0",
    "kubernetes-redis": SECRET,
    "kubernetes-secure": f"{SECRET},tls.secret=hypercache-tls",
}


def header() -> str:
    """Return the first line of rendered files. Its digest shows staleness even without Helm."""
    sources = [*sorted(CHART.glob("*.yaml")), *sorted(CHART.glob("templates/*")), Path(__file__)]
    digest = hashlib.sha256(b"".join(each.read_bytes() for each in sources)).hexdigest()[:12]
    return f"# Rendered from docs/deploy/helm ({digest}) by docs/deploy/render.py\n"


def objects(values: str) -> dict[str, str]:
    """Return the text of each object for these values, by its kind and name."""
    shown = ("--show-only=templates/nodes.yaml", "--show-only=templates/backup.yaml")
    command = ["helm", "template", "hypercache", str(CHART), "--set", values, *shown]
    text = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout  # noqa: S603
    found = {}
    for each in re.split(r"(?m)^---\n", re.sub(r"(?m)^(# Source: .*)?\n", "", text)):
        if names := re.search(r"(?m)^kind: (\w+)\nmetadata:\s+\{?name: ([\w-]+)", each):
            found["/".join(names.groups())] = each
    return dict(sorted(found.items()))


def rendered() -> dict[Path, str]:
    """Return the content of each generated file."""
    base, redis, secure = map(objects, VALUES.values())
    files = {
        "kubernetes/hypercache.yaml": [base[each] for each in base if each != CLAIM],
        "kubernetes/backups.yaml": [base[CLAIM]],
        "kubernetes-redis/service.yaml": [redis[each] for each in redis if each not in base],
        "kubernetes-redis/patch.yaml": [redis[each] for each in base if redis[each] != base[each]],
        "kubernetes-secure/patch.yaml": [secure[x] for x in secure if secure[x] != redis[x]],
    }
    texts = {DEPLOY / name: header() + "---\n".join(parts) for name, parts in files.items()}
    return texts | {DEPLOY / "kubernetes/pod.py": (CHART / "files/pod.py").read_text()}


if __name__ == "__main__":
    for path, content in rendered().items():
        path.write_text(content)
