"""Runs the chart and the kustomize folders in a cluster, in namespaces of their own.

The cluster needs a default storage class, and must be able to pull the images that are named.
"""

import json
import re
import uuid
from contextlib import contextmanager

import pytest
import trustme

from tests.containers.engine import attempt, last_checkout, opted_in, run
from tests.containers.load import PATIENCE_S, Application
from tests.docs.test_deployment import DEPLOY
from tests.redis.applications.application import wait_for

pytestmark = pytest.mark.nightly

TIMEOUT = f"--timeout={PATIENCE_S - 10}s"
DECODED_TOKEN = 'go-template={{index .data "ops.token" | base64decode}}'


class Namespace:
    def __init__(self):
        context = opted_in("KUBERNETES_CONTEXT", "a context in which tests may create namespaces")
        self.image = opted_in("KUBERNETES_IMAGE", "REPOSITORY:TAG of an image of this checkout")
        self.name = f"hypercache-test-{uuid.uuid4().hex[:8]}"
        self._kubectl = ("kubectl", "--context", context, "--namespace", self.name)
        self._helm = ("helm", "--kube-context", context, "--namespace", self.name)

    @contextmanager
    def created(self):
        self.kubectl("create", "namespace", self.name)
        try:
            sleep = ("--command", "--", "sh", "-c", "trap exit TERM; sleep 1d & wait")
            wait_for(lambda: "default" in self.kubectl("get", "serviceaccounts"), PATIENCE_S, 1)
            self.kubectl("run", "application", "--image", self.image, *sleep)
            self.kubectl("wait", "--for=condition=Ready", "pod/application", TIMEOUT)
            yield self
        finally:
            print(self.kubectl("events", "--types=Warning"))  # noqa: T201
            self.kubectl("delete", "namespace", self.name, TIMEOUT)  # no pod waits for the others

    def kubectl(self, *arguments, **options):
        return run(*self._kubectl, *arguments, **options)

    def helm(self, *arguments):
        return run(*self._helm, *arguments)

    def install(self, release="hypercache", *values):
        repository, _, tag = self.image.rpartition(":")
        values = (f"image.repository={repository}", "cpu=50m", "memory=256Mi", *values)
        options = ("--set-string", f"image.tag={tag}", "--set", ",".join(values))
        self.helm("upgrade", "--install", release, DEPLOY / "helm", *options, "--wait", TIMEOUT)

    def inside(self, *command, pod="hypercache-0"):
        return self.kubectl("exec", pod, "--", *command)

    def members(self, pod="hypercache-0"):
        """The ring, once scaling is complete."""
        self.inside("python", "/etc/pod/pod.py", "wait", pod=pod)
        ring = json.loads(self.inside("hypercache", "ring", "--json", pod=pod))
        return sorted(each["id"] for each in ring["nodes"])

    def application(self, token_file="app.token"):
        python = (*self._kubectl, "exec", "--stdin", "application", "--", "python")
        token = self.inside("cat", f"/etc/auth/{token_file}").strip()
        return Application(python, "hypercache:7946", "redis-hypercache:6379", token)

    def warnings(self, reason):
        selector = f"--field-selector=reason={reason}"
        events = json.loads(self.kubectl("get", "events", selector, "--output=json"))
        return [each["message"] for each in events["items"]]

    def run_job(self, role):
        job = f"{role}-{uuid.uuid4().hex[:8]}"
        self.kubectl("create", "job", job, f"--from=cronjob/hypercache-{role}")
        self.kubectl("wait", "--for=condition=Complete", f"job/{job}", TIMEOUT)

    def accepts(self, token, pod):
        command = ("exec", pod, "--", "hypercache", "ring", "--token", token)
        return attempt(*self._kubectl, *command).returncode == 0


def pods(count, name="hypercache"):
    return [f"{name}-{number}" for number in range(count)]


@pytest.fixture(scope="class")
def namespace():
    with Namespace().created() as created:
        yield created


class TestChart:
    @pytest.fixture(autouse=True)
    def installed(self, namespace):
        namespace.install()

    def test_an_installation_is_closed_and_passes_its_test(self, namespace):
        namespace.helm("test", "hypercache", TIMEOUT)
        assert namespace.members() == pods(3)
        assert namespace.accepts(namespace.inside("cat", "/etc/auth/prometheus.token"), pods(1)[0])
        assert not namespace.accepts("hct_unknown", "hypercache-0")

    def test_a_second_release_with_tls_and_without_volumes_stays_apart(self, namespace):
        authority = trustme.CA()
        service = f"jobs-hypercache.{namespace.name}.svc"
        issued = authority.issue_cert(service, f"*.{service}")
        files = {
            "ca.crt": authority.cert_pem,
            "tls.crt": issued.cert_chain_pems[0],
            "tls.key": issued.private_key_pem,
        }
        literals = [f"--from-literal={name}={x.bytes().decode()}" for name, x in files.items()]
        namespace.kubectl("create", "secret", "generic", "jobs-tls", *literals)
        shared = "auth.existingSecret=hypercache-auth"
        values = ("tls.secret=jobs-tls", "storage=", "backup.enabled=false", shared)
        namespace.install("jobs", *values, "networkPolicy.enabled=true")
        namespace.helm("test", "jobs", TIMEOUT)
        assert namespace.members("jobs-hypercache-0") == pods(3, "jobs-hypercache")
        assert namespace.members() == pods(3)
        namespace.helm("uninstall", "jobs", "--wait", TIMEOUT)
        namespace.kubectl("wait", "--for=delete", "pod", "--selector=app=jobs-hypercache", TIMEOUT)

    def test_scaling_after_a_token_rotation_fails_no_call(self, namespace):
        application = namespace.application()
        with application.writing():
            namespace.install("hypercache", "replicas=5")
            assert namespace.members() == pods(5)

            old = namespace.inside("cat", "/etc/auth/ops.token")
            made = "hypercache token ops --scopes read,write,admin 2>&1"
            lines = namespace.inside("sh", "-c", made)
            token, digest = lines.split()[-1], re.search(r'sha256 = "(\w+)"', lines)[1]
            rules = namespace.inside("cat", "/etc/auth/auth.toml")
            rules = re.sub(r'(id = "ops"\nsha256 = ")\w+', rf"\g<1>{digest}", rules)
            patch = json.dumps({"stringData": {"auth.toml": rules, "ops.token": token}})
            namespace.kubectl("patch", "secret", "hypercache-auth", "--patch", patch)
            namespace.kubectl("annotate", "pod", *pods(5), "rotated=now")  # updates their files
            wait_for(lambda: not any(namespace.accepts(old, x) for x in pods(5)), PATIENCE_S, 5)

            namespace.install("hypercache", "replicas=3")
            assert namespace.members() == pods(3)
            namespace.kubectl("wait", "--for=delete", "pod", *pods(5)[3:], TIMEOUT)
        assert (application.failures, application.lost(application.keys)) == ([], [])
        assert namespace.warnings("FailedPreStopHook") == []
        namespace.helm("rollback", "hypercache", "1", "--wait", TIMEOUT)
        secret = namespace.kubectl("get", "secret", "hypercache-auth", "--output", DECODED_TOKEN)
        assert secret == token, "neither an upgrade nor a rollback undoes the rotation"

    def test_a_pod_whose_handover_fails_warns_and_keeps_running(self, namespace):
        application = namespace.application()
        with application.writing():
            namespace.kubectl("scale", "statefulset/hypercache", "--replicas=2")
            refused = "plan leave hypercache-2"
            wait_for(lambda: refused in str(namespace.warnings("HandoverFailed")), PATIENCE_S, 2)
            assert namespace.inside("hypercache", "ring", pod="hypercache-2")
            uid = ("get", "pods", "--output=jsonpath={.items[*].metadata.uid}")
            before = set(namespace.kubectl(*uid).split())
            namespace.kubectl("scale", "statefulset/hypercache", "--replicas=3")
            wait_for(lambda: set(namespace.kubectl(*uid).split()) - before, PATIENCE_S, 2)
            namespace.kubectl("wait", "--for=condition=Ready", "pod/hypercache-2", TIMEOUT)
        assert (application.failures, application.lost(application.keys)) == ([], [])
        assert namespace.warnings("FailedPreStopHook") == []

    def test_a_backup_restores_all_keys_after_the_volumes_were_deleted(self, namespace):
        application = namespace.application()
        with application.writing():
            pass
        namespace.install("hypercache", "backup.schedule=* * * * *")
        succeeded = "--for=jsonpath={.status.lastSuccessfulTime}"
        namespace.kubectl("wait", succeeded, "cronjob/hypercache-backup", TIMEOUT)
        assert application.last_backup_s()

        namespace.helm("uninstall", "hypercache", "--wait", TIMEOUT)
        namespace.kubectl("delete", "pvc", "--selector=app=hypercache", TIMEOUT)
        namespace.kubectl("delete", "secret", "hypercache-auth")
        namespace.install()
        keys, application = application.keys, namespace.application()
        assert application.lost(keys) == keys
        namespace.run_job("restore")
        assert application.lost(keys) == []


class TestKustomize:
    def test_the_last_release_is_upgraded_without_a_failed_call(self, namespace):
        def apply(deploy, image):
            text = namespace.kubectl("kustomize", deploy / "kubernetes-redis")
            text = re.sub(r"registry\.example/hypercache\S*", image, text)
            namespace.kubectl("apply", "--filename=-", input=text.replace('cpu: "1"', "cpu: 50m"))
            namespace.kubectl("rollout", "status", "statefulset/hypercache", TIMEOUT)

        last_image = opted_in("KUBERNETES_LAST_IMAGE", "an image of the last release")
        made = "hypercache token ops --scopes read,write,admin --file auth.toml > ops.token"
        namespace.inside("sh", "-c", f"cd /tmp && {made}", pod="application")
        literals = [
            f"--from-literal={name}={namespace.inside('cat', f'/tmp/{name}', pod='application')}"
            for name in ("auth.toml", "peer.secret", "ops.token")
        ]
        namespace.kubectl("create", "secret", "generic", "hypercache-auth", *literals)
        apply(last_checkout() / "docs/deploy", last_image)
        application = namespace.application("ops.token")
        with application.writing():
            namespace.kubectl("apply", "--filename", DEPLOY / "kubernetes/backups.yaml")
            apply(DEPLOY, namespace.image)
        assert (application.failures, application.lost(application.keys)) == ([], [])
        assert namespace.members() == pods(3)
        namespace.run_job("backup")
        assert application.last_backup_s()
