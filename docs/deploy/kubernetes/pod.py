"""Starts and stops the node of a pod, by the number of replicas that its StatefulSet has now.

`start` replaces this process with the node. As many nodes as there are replicas bootstrap a new
cluster together. The node advertises the address of the pod, unless it is given another.
`stop` is the `preStop` hook. If the number of replicas has been reduced, a pod that is no longer
needed first leaves the ring, which moves its replicas to other nodes. Any other pod comes back, and
stops once the other nodes can do without it. If all pods go, none waits for the others.
"""

import base64
import json
import os
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from http import HTTPStatus
from pathlib import Path

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
API = "https://kubernetes.default.svc"
API_TIMEOUT_S = 10
LOOK_AGAIN_S = 5
CLOCKS_OFF_S = 300


def main() -> None:
    """Start or stop the node: the only argument is `start` or `stop`."""
    pod = os.environ["HYPERCACHE_NODE_ID"]
    stateful_set, _, ordinal = pod.rpartition("-")
    replicas = find_replicas(stateful_set)
    if sys.argv[1] == "start":
        if replicas:
            os.environ["HYPERCACHE_BOOTSTRAP_EXPECT"] = str(replicas)
        os.environ.setdefault("HYPERCACHE_ADVERTISE", own_address())
        os.execvp("hypercache", ["hypercache", "node"])  # noqa: S606, S607 - the image has one
    commands = [["drain", pod, "--timeout", "10m"]]
    if replicas is None:
        advice = f"if it does not come back, run: hypercache plan remove {pod} --commit"
        print(f"{pod} stays in the ring; {advice}", file=sys.stderr)  # noqa: T201
    elif replicas <= int(ordinal):
        commands.insert(0, ["plan", "leave", pod, "--commit", "--wait"])
    if replicas == 0 or not all(run(each, stateful_set) for each in commands):
        run(["drain", pod, "--force"])


def own_address() -> str:
    """Return where other pods reach this node. An IPv6 address needs brackets."""
    host = os.environ["POD_IP"]
    port = os.environ["HYPERCACHE_BIND"].rpartition(":")[2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def run(command: list[str], stateful_set: str = "") -> bool:
    """Run a `hypercache` command. If it fails, the pod stops all the same.

    Returns:
        False if the command was ended, because all pods of the set are to go now.
    """
    with subprocess.Popen(["hypercache", *command]) as process:  # noqa: S603, S607
        while True:
            try:
                process.wait(LOOK_AGAIN_S)
            except subprocess.TimeoutExpired:
                if stateful_set and find_replicas(stateful_set) == 0:
                    process.terminate()
                    return False
            else:
                return True


def find_replicas(stateful_set: str) -> int | None:
    """Return the wanted number of pods, 0 if the set is deleted; None if the API does not say."""
    try:
        namespace, token = ((ACCOUNT / each).read_text() for each in ("namespace", "token"))
        request = urllib.request.Request(  # noqa: S310 - a fixed https address
            f"{API}/apis/apps/v1/namespaces/{namespace}/statefulsets/{stateful_set}",
            headers={"Authorization": f"Bearer {token}"},
        )
        trust = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
        # The authorities of MicroK8s and older EKS lack a key usage, which Python requires
        trust.verify_flags &= ~ssl.VERIFY_X509_STRICT
        no_proxy = urllib.request.ProxyHandler({})  # a proxy of https_proxy is outside the cluster
        opener = urllib.request.build_opener(no_proxy, urllib.request.HTTPSHandler(context=trust))
        with opener.open(request, timeout=API_TIMEOUT_S) as answer:
            found = json.load(answer)
    except urllib.error.HTTPError as error:
        error.close()
        # Whoever deletes all objects together deletes the account, too: then it is unauthorized
        is_gone = error.code == HTTPStatus.UNAUTHORIZED and not has_expired(token)
        if is_gone or error.code == HTTPStatus.NOT_FOUND:
            return 0
        print(f"the number of replicas is unknown: {error}", file=sys.stderr)  # noqa: T201
    except OSError as error:
        print(f"the number of replicas is unknown: {error}", file=sys.stderr)  # noqa: T201
    else:
        is_deleted = "deletionTimestamp" in found["metadata"]
        return 0 if is_deleted else int(found["spec"]["replicas"])
    return None


def has_expired(token: str) -> bool:
    """Whether the token may be too old: Kubernetes does not renew that of a pod that is ending."""
    content = token.split(".")[1]
    claims = json.loads(base64.urlsafe_b64decode(content + "=" * (-len(content) % 4)))
    now = time.time()  # noqa: TID251 - a real pod, never simulated
    return "exp" in claims and bool(claims["exp"] <= now + CLOCKS_OFF_S)


if __name__ == "__main__":
    main()
