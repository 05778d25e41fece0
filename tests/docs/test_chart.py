"""The Helm chart is linted and rendered, without a cluster. Most tests need `helm` on PATH."""

import os
import runpy
import shutil
import subprocess
import tomllib

import pytest
import yaml

from cluster.core.identity.proofs import digest_of
from cluster.gateway.access.identity_rules import parse_rules
from tests.docs.test_deployment import (
    DEPLOY,
    FIELDS,
    ROOT,
    check_for_applications,
    limit_mib_of,
    pod_in,
    started_with,
)

CHART = DEPLOY / "helm"
RENDER = runpy.run_path(str(DEPLOY / "render.py"))
STALE = "run python docs/deploy/render.py"
EVERYTHING = (
    "tls.secret=tls,redis.cachePort=6380,redis.caches={1,2},redis.orderedCaches={3},"
    "monitoring.podMonitor=true,monitoring.rules=true,networkPolicy.enabled=true,"
    "options.log-format=json,options.hint-count-max=2000000,options.no-hedging=true,"
    "image.pullSecrets={registry},nodeSelector.disk=ssd,storageClass=fast"
)


def test_the_kustomize_folders_were_rendered_from_this_chart():
    for name in ("hypercache.yaml", "patch.yaml", "service.yaml", "backups.yaml"):
        for file in DEPLOY.glob(f"kubernetes*/{name}"):
            assert file.read_text().startswith(RENDER["header"]()), STALE
    assert (DEPLOY / "kubernetes/pod.py").read_text() == (CHART / "files/pod.py").read_text(), STALE


def test_the_chart_has_the_version_of_the_project():
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert (chart["appVersion"], chart["version"]) == (version, version.replace(".dev", "-dev"))


def helm(*arguments):
    return subprocess.run(["helm", *arguments], capture_output=True, text=True, check=False)


def rendered(values, release="hypercache"):
    done = helm("template", release, CHART, "--namespace", "shop", "--set", values)
    assert done.returncode == 0, done.stderr
    return list(filter(None, yaml.safe_load_all(done.stdout)))


def only(kind, objects):
    [found] = [each for each in objects if each["kind"] == kind]
    return found


@pytest.mark.slow
@pytest.mark.skipif(
    not (shutil.which("helm") or os.environ.get("HELM_IS_REQUIRED")), reason="needs helm"
)
class TestWithHelm:
    def test_it_passes_the_linter(self):
        done = helm("lint", "--strict", CHART, "--set", EVERYTHING)
        assert done.returncode == 0, done.stdout

    def test_the_kustomize_folders_are_current(self):
        for file, text in RENDER["rendered"]().items():
            assert file.read_text() == text, STALE

    @pytest.mark.parametrize(("memory", "mib"), [("512Mi", 512), ("12Gi", 12 << 10)])
    def test_values_become_options_that_a_node_accepts(self, memory, mib):
        objects = rendered(f"{EVERYTHING},memory={memory}")
        _, container, given = pod_in(objects, **FIELDS)
        config = started_with(given)
        check_for_applications(config, limit_mib_of(container))
        assert (config.memory_max_bytes, config.backup_max_age_s) == (mib << 20, 26 * 3600)
        assert (config.resp, config.resp_ordered) == ("[::]:6380", "[::]:6379")
        assert ({*config.resp_evict}, {*config.resp_ordered_evict}) == ({1, 2}, {3})
        rules = yaml.safe_load((DEPLOY / "prometheus/alerts.yml").read_text())
        assert only("PrometheusRule", objects)["spec"] == rules

    def test_scaling_restarts_no_pod(self):
        three, five = (only("StatefulSet", rendered(f"replicas={each}")) for each in (3, 5))
        assert five["spec"] == three["spec"] | {"replicas": 5}

    def test_generated_tokens_are_random_and_match_the_identity_file(self):
        files, again = (only("Secret", rendered("replicas=3"))["stringData"] for _ in range(2))
        assert not {*files.values()} & {*again.values()}
        parse_rules(files["auth.toml"], files.get)
        for each in tomllib.loads(files["auth.toml"])["token"]:
            assert digest_of(files[f"{each['id']}.token"]).hex() == each["sha256"]

    def test_a_release_names_nothing_of_another(self):
        objects = rendered(EVERYTHING, "jobs")
        assert all("jobs-hypercache" in each["metadata"]["name"] for each in objects)
        assert "app: hypercache" not in yaml.safe_dump(objects)
        assert "value: hypercache" not in yaml.safe_dump(objects)

    @pytest.mark.parametrize(
        "value",
        [
            *("replicas=2", "replica=5", "memory=1GB", "memory=100Mi", "storage=lots"),
            *("redis.cachePort=6379", "redis.orderedPort=7946", "redis.caches={16}"),
            *("tls.mode=off", "backup.keep=0", "backup.maxAge=400h", "options.memory-max=1GiB"),
            *("redis.caches={1}", "backup.schedule=nightly"),
            *("image.tag=latest", "image.repository=example/hypercache:1"),
        ],
    )
    def test_a_wrong_value_is_refused_by_name(self, value):
        done = helm("template", CHART, "--set", value)
        assert done.returncode
        assert value.partition("=")[0].rpartition(".")[2] in done.stderr
