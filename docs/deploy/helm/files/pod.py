"""Starts and stops the node of a pod, by the number of replicas that its StatefulSet has now.

`start` replaces this process with the node. As many nodes as there are replicas bootstrap a new
cluster together. The node advertises the address of the pod, unless it is given another.
`supervise` runs `start` as a child, so that the container outlives a drained node.
`stop` is the `preStop` hook. If the number of replicas has been reduced, a pod that is no longer
needed first leaves the ring, which moves its replicas to other nodes. Any other pod comes back, and
stops once the other nodes can do without it. If all pods go, none waits for the others. After a
failure, the hook creates a warning event and tries again until the grace period ends.
`wait` returns once the ring consists of exactly the wanted pods.
"""

import base64
import hashlib
import json
import os
import signal
import ssl
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from http import HTTPStatus
from pathlib import Path
from time import gmtime, monotonic, sleep, strftime, time  # noqa: TID251 - a real pod, never simulated
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
API = "https://kubernetes.default.svc"
API_TIMEOUT_S = 10
LOOK_AGAIN_S = 5
CLOCKS_OFF_S = 300
REPLICAS_MIN = 3
NAME_CHARS_MAX = 64
ATTEMPT_S = 120
"""A command that takes longer is reported and started again. A ring change continues meanwhile."""
EVENT_PAUSE_S = 60
SHUTDOWN_S = 60
"""The end of the grace period, which is left for a clean shutdown."""
HOOK_EXIT_S = 10
"""How long the hook may take to notice that its node has stopped."""
WAIT_S = 3600


class HandoverError(Exception):
    """The node may not stop yet."""


def main() -> None:
    """Run the mode that the only argument names."""
    pod = os.environ["HYPERCACHE_NODE_ID"]
    {"supervise": supervise, "start": start, "stop": stop, "wait": wait}[sys.argv[1]](pod)


def supervise(_pod: str) -> None:
    """Pass on signals and the exit code. An earlier exit would kill the hook, which then fails."""
    terminated = threading.Event()

    def pass_on(number: int, _frame: object) -> None:
        if number == signal.SIGTERM:
            terminated.set()
        node.send_signal(number)

    node = subprocess.Popen([sys.executable, __file__, "start"])  # noqa: S603
    for name in ("TERM", "INT", "HUP", "QUIT", "USR1", "USR2"):
        signal.signal(signal.Signals[f"SIG{name}"], pass_on)
    code = node.wait()
    if code == 0:
        terminated.wait(HOOK_EXIT_S)
    sys.exit(code if code >= 0 else 128 - code)


def start(pod: str) -> None:
    """Become the node."""
    stateful_set = pod.rpartition("-")[0]
    if replicas := find_replicas(stateful_set):
        os.environ["HYPERCACHE_BOOTSTRAP_EXPECT"] = str(replicas)
    os.environ.setdefault("HYPERCACHE_ADVERTISE", own_address())
    os.environ.setdefault("HYPERCACHE_CLUSTER_NAME", cluster_name(stateful_set))
    os.execvp("hypercache", ["hypercache", "node"])  # noqa: S606, S607 - the image has one


def own_address() -> str:
    """Return where other pods reach this node. An IPv6 address needs brackets."""
    host = os.environ["POD_IP"]
    port = os.environ["HYPERCACHE_BIND"].rpartition(":")[2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def cluster_name(stateful_set: str) -> str:
    """Return a name that no other instance has, since it may get the address of a former pod.

    Data directories contain the name, so these rules must never change.
    """
    namespace = os.environ["POD_NAMESPACE"]
    name = namespace if stateful_set == "hypercache" else f"{namespace}.{stateful_set}"
    return name if len(name) <= NAME_CHARS_MAX else hashlib.sha256(name.encode()).hexdigest()


def stop(pod: str) -> None:
    """Hand over until that succeeds, or exit with 1 shortly before the grace period ends."""
    deadline = monotonic() + int(os.environ.get("POD_GRACE_SECONDS", "3600")) - SHUTDOWN_S
    replicas = None
    report_at = monotonic()
    while monotonic() < deadline:
        found = find_replicas(pod.rpartition("-")[0])
        replicas = replicas if found is None else found
        try:
            if hand_over(pod, replicas, deadline):
                return
        except HandoverError as error:
            log(f"{pod} keeps running and tries again: {error}")
            if monotonic() >= report_at:
                report_at = monotonic() + EVENT_PAUSE_S
                report(pod, str(error))
            sleep(LOOK_AGAIN_S)
    advice = f"if it does not come back, run: hypercache plan remove {pod} --commit"
    text = f"the grace period is over, and {pod} stops without a handover; {advice}"
    report(pod, text)
    sys.exit(text)


def hand_over(pod: str, replicas: int | None, deadline: float) -> bool:
    """Try once to stop the node safely. Returns False if the number of replicas has changed.

    Raises:
        HandoverError: the node is still needed, or a command has failed.
    """
    stateful_set, _, ordinal = pod.rpartition("-")
    if replicas == 0:
        return True  # Kubernetes sends SIGTERM next
    if replicas is None and int(ordinal) >= REPLICAS_MIN:
        raise HandoverError("the Kubernetes API does not say whether this pod comes back")
    commands = [["drain", pod, "--timeout", "1m"]]
    if replicas is not None and replicas <= int(ordinal) and may_own_keys(pod):
        commands.insert(0, ["plan", "leave", pod, "--commit", "--wait"])
    return all(run(each, stateful_set, replicas, deadline) for each in commands)


def run(command: list[str], stateful_set: str, replicas: int | None, deadline: float) -> bool:
    """Run a `hypercache` command. Returns False if it was ended because `replicas` is outdated.

    Raises:
        HandoverError: it has failed, or takes too long.
    """
    deadline = min(deadline, monotonic() + ATTEMPT_S)
    line = ["hypercache", *command]
    with subprocess.Popen(line, stderr=subprocess.PIPE, text=True) as process:  # noqa: S603
        while True:
            try:
                errors = process.communicate(timeout=LOOK_AGAIN_S)[1]
                break
            except subprocess.TimeoutExpired:
                if find_replicas(stateful_set) not in {replicas, None}:
                    process.kill()
                    return False
                if monotonic() >= deadline:
                    process.kill()
    if process.returncode:
        outcome = "has failed" if process.returncode > 0 else "has not finished yet"
        last_line = errors.strip().rpartition("\n")[2]
        raise HandoverError(f"`{' '.join(line)}` {outcome}: {last_line}")
    return True


def ask_nodes(command: str) -> Any:
    """Return the JSON output of a `hypercache` command.

    Raises:
        HandoverError: there is none.
    """
    line = ["hypercache", command, "--json", "--timeout", "10s"]
    done = subprocess.run(line, capture_output=True, text=True, check=False)  # noqa: S603
    if not done.stdout:
        raise HandoverError(f"`hypercache {command}` has failed: {done.stderr.strip()}")
    return json.loads(done.stdout)


def may_own_keys(pod: str) -> bool:
    """Whether the node is in the ring, or a ring change may add it."""
    ring = ask_nodes("ring")
    return bool(ring["change"]) or any(each["id"] == pod for each in ring["nodes"])


def wait(pod: str) -> None:
    """Wait until scaling is complete. A new pod is ready before it owns keys."""
    stateful_set = pod.rpartition("-")[0]
    deadline = monotonic() + WAIT_S
    while monotonic() < deadline:
        wanted = {f"{stateful_set}-{each}" for each in range(find_replicas(stateful_set) or 0)}
        try:
            ring = ask_nodes("ring")
        except HandoverError as error:
            log(str(error))
        else:
            members = {each["id"] for each in ring["nodes"]}
            if members == wanted and not ring["change"]:
                return
            log(f"waiting for {', '.join(sorted(members ^ wanted)) or 'a ring change'}")
        sleep(LOOK_AGAIN_S)
    sys.exit(f"the ring is not complete after {WAIT_S} s; run hypercache doctor")


def log(text: str) -> None:
    """Write a line to the log of the container."""
    print(text, file=sys.stderr)  # noqa: T201


def call_api(path: str, body: object = None) -> Any:
    """GET a path, or POST a body to it. `{namespace}` stands for that of the pod.

    Raises:
        OSError: the request has failed.
    """
    namespace, token = ((ACCOUNT / each).read_text() for each in ("namespace", "token"))
    request = urllib.request.Request(  # noqa: S310 - a fixed https address
        API + path.replace("{namespace}", namespace),
        data=None if body is None else json.dumps(body).encode(),
        headers={"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    trust = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    # The authorities of MicroK8s and older EKS lack a key usage, which Python requires
    trust.verify_flags &= ~ssl.VERIFY_X509_STRICT
    no_proxy = urllib.request.ProxyHandler({})  # a proxy of https_proxy is outside the cluster
    opener = urllib.request.build_opener(no_proxy, urllib.request.HTTPSHandler(context=trust))
    try:
        with opener.open(request, timeout=API_TIMEOUT_S) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        error.close()
        raise


def report(pod: str, text: str) -> None:
    """Create a warning event, which `kubectl events` and `kubectl describe pod` show."""
    now = strftime("%Y-%m-%dT%H:%M:%SZ", gmtime())
    event = {
        "metadata": {"generateName": f"{pod}."},
        "involvedObject": {
            "apiVersion": "v1",
            "kind": "Pod",
            "name": pod,
            "namespace": os.environ.get("POD_NAMESPACE"),
            "uid": os.environ.get("POD_UID"),
        },
        "type": "Warning",
        "reason": "HandoverFailed",
        "message": text[:1024],
        "source": {"component": "hypercache"},
        "firstTimestamp": now,
        "lastTimestamp": now,
    }
    try:
        call_api("/api/v1/namespaces/{namespace}/events", event)
    except OSError as error:
        log(f"cannot create an event: {error}")


def find_replicas(stateful_set: str) -> int | None:
    """Return the wanted number of pods, 0 if the set is deleted; None if the API does not say."""
    try:
        found = call_api("/apis/apps/v1/namespaces/{namespace}/statefulsets/" + stateful_set)
        # Kubernetes deletes the other objects of a namespace only once its pods are gone
        namespace = call_api("/api/v1/namespaces/{namespace}")
    except OSError as error:
        code = error.code if isinstance(error, urllib.error.HTTPError) else None
        # Whoever deletes all objects together deletes the account, too: then it is unauthorized
        if code == HTTPStatus.NOT_FOUND or (code == HTTPStatus.UNAUTHORIZED and not has_expired()):
            return 0
        log(f"the number of replicas is unknown: {error}")
        return None
    is_deleted = any("deletionTimestamp" in each["metadata"] for each in (found, namespace))
    return 0 if is_deleted else int(found["spec"]["replicas"])


def has_expired() -> bool:
    """Whether the token may be too old: Kubernetes does not renew that of a pod that is ending."""
    content = (ACCOUNT / "token").read_text().split(".")[1]
    claims = json.loads(base64.urlsafe_b64decode(content + "=" * (-len(content) % 4)))
    return "exp" in claims and bool(claims["exp"] <= time() + CLOCKS_OFF_S)


if __name__ == "__main__":
    main()
