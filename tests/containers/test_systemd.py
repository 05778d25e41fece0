"""Installs the units on three disposable machines, as the manual says, and switches them off.

`SYSTEMD_COMMAND` runs a program as root on machine `{}`, passing on its arguments unchanged, as
`incus exec {} --` does. The machines are n1 to n3, and reach each other as n1.example to
n3.example. They need Python with `venv`, and access to the dependencies.
"""

import re
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.containers.engine import NODES, attempt, opted_in, run
from tests.containers.load import PATIENCE_S, Application
from tests.docs.test_deployment import DEPLOY, ROOT
from tests.redis.applications.application import wait_for

pytestmark = pytest.mark.nightly

PROGRAM = "/opt/hypercache/bin/hypercache"
SOURCES = ("pyproject.toml", "README.md", "LICENSE", "actors", "cluster", "chaos")
INSTALL = """
python3.15 -m venv /opt/hypercache && /opt/hypercache/bin/pip install -q '/root/source[redis,lua]'
id hypercache || useradd --system hypercache
cp /root/source/systemd/* /etc/systemd/system && systemctl daemon-reload
"""
CONFIGURE = """
cd /etc/hypercache
cat >node.toml <<END
node_id = "{0}"
bind = "0.0.0.0:7946"
advertise = "{0}.example:7946"
seed = ["n1.example:7946", "n2.example:7946", "n3.example:7946"]
bootstrap_expect = 3
memory_max = "256MiB"
data_dir = "/var/lib/hypercache"
auth_file = "auth.toml"
resp_ordered = "0.0.0.0:6379"
backup_max_age = "26h"
END
cat >drain.env <<END
NODE={0}
HYPERCACHE_TARGET={0}.example:7946
HYPERCACHE_TOKEN_FILE=ops.token
END
chown -R root:hypercache . && chmod -R u=rwX,g=rX,o= .
"""
EVAL = """
import socket, sys
link = socket.create_connection(("127.0.0.1", int(sys.argv[1])), 30).makefile("rw")
link.write(f'AUTH {sys.argv[2]}\\nEVAL "return redis.call(\\'INCRBY\\', \\'n\\', 0) + 42" 0\\n')
link.flush()
print(link.readline(), link.readline())
"""


def on(node):
    meaning = "a command that runs programs on the disposable machine {}"
    return shlex.split(opted_in("SYSTEMD_COMMAND", meaning).replace("{}", node))


def shell(node, script, **options):
    return run(*on(node), "sh", "-ec", script, **options)


def everywhere(script):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda node: shell(node, script.format(node)), NODES))


def shown(node, name, unit="hypercache"):
    return shell(node, f"systemctl show --value --property {name} {unit}").strip()


@pytest.fixture(scope="module")
def token():
    pack = ("tar", "-c", "--exclude=__pycache__", "-C", ROOT, *SOURCES, "-C", DEPLOY, "systemd")
    for command in [on(node) for node in NODES]:
        unpack = (*command, "sh", "-ec", "mkdir -p /root/source; tar -x -C /root/source")
        subprocess.run(unpack, input=subprocess.check_output(pack), check=True)
    everywhere(INSTALL + "mkdir -p /etc/hypercache")
    made = f"{PROGRAM} token ops --scopes read,write,admin --file auth.toml >ops.token"
    shell("n1", f"cd /etc/hypercache; {made}")
    for name in ("auth.toml", "peer.secret", "ops.token"):
        text = shell("n1", f"cat /etc/hypercache/{name}")
        for node in NODES[1:]:
            shell(node, f"cat >/etc/hypercache/{name}", input=text)
    everywhere(CONFIGURE)
    return shell("n1", "cat /etc/hypercache/ops.token").strip()


@pytest.fixture
def application(token):
    everywhere("systemctl start hypercache")
    python = (*on("n1"), "/opt/hypercache/bin/python")
    return Application(python, "n1.example:7946,n2.example:7946", "n1.example:6379", token)


def exposure(unit):
    report = shell("n1", f"systemd-analyze security --offline=true /etc/systemd/system/{unit}")
    score = float(re.search(r"exposure level .*: (\d+\.\d)", report)[1])
    print(unit, score)  # noqa: T201
    return score


def runs_lua(port, token):
    return run(*on("n1"), "python3.15", "-c", EVAL, str(port), token).split() == ["+OK", ":42"]


def test_a_node_says_what_it_waits_for(token):
    shell("n1", "systemctl start --no-block hypercache")
    wait_for(lambda: "3 expected" in shown("n1", "StatusText"), PATIENCE_S, 1)
    everywhere("systemctl start hypercache")
    assert shown("n1", "StatusText") == ""


def test_a_confined_node_runs_scripts_and_reloads(application, token):
    assert max(map(exposure, ("hypercache.service", "hypercache-backup.service"))) < 3
    assert runs_lua(6379, token)
    process = shown("n1", "MainPID")
    shell("n1", "systemctl reload hypercache")
    wait_for(lambda: "reloaded:" in shell("n1", "journalctl --unit hypercache"), PATIENCE_S, 1)
    assert shown("n1", "MainPID") == process


def test_a_restart_drains_the_node_and_fails_no_call(application):
    with application.writing():
        for node in NODES[1:]:  # the Redis client knows only n1
            shell(node, "systemctl restart hypercache")
            assert "drained by request" in shell(node, "journalctl --unit hypercache")
    assert (application.failures, application.lost(application.keys)) == ([], [])


def test_a_backup_restores_all_keys_after_the_directories_were_deleted(application):
    with application.writing():
        pass
    timer = "/run/systemd/system/hypercache-backup.timer.d"
    shell(
        "n1",
        f"mkdir -p {timer}; printf '[Timer]\\nOnActiveSec=1\\nAccuracySec=1' >{timer}/now.conf\n"
        "systemctl daemon-reload; systemctl start hypercache-backup.timer",
    )
    wait_for(application.last_backup_s, PATIENCE_S, 2)
    modes = shell("n1", "cd /var/lib/hypercache-backups; stat -c %a . hypercache.hc")
    assert modes.split() == ["700", "600"]

    everywhere("systemctl stop hypercache; rm -r /var/lib/hypercache")
    everywhere("systemctl start hypercache")
    assert application.lost(application.keys) == application.keys
    restore = "import /var/lib/hypercache-backups/hypercache.hc --skip-existing"
    shell("n1", f"{PROGRAM} {restore} --token-file /etc/hypercache/ops.token")
    assert application.lost(application.keys) == []


def test_an_instance_of_the_template_runs_scripts_reloads_and_stops(token):
    options = "HYPERCACHE_TOKEN_FILE=ops.token\nHYPERCACHE_REPLICATION_FACTOR=1\n"
    shell("n1", "cat >/etc/hypercache/nodes.env", input=options)
    shell("n1", "systemctl start hypercache@01; systemctl reload hypercache@01")
    assert runs_lua(16301, token)
    assert exposure("hypercache@.service") < 3
    shell("n1", "systemctl stop hypercache@01; rm /etc/hypercache/nodes.env")
    assert shown("n1", "Result", "hypercache@01") == "success"


def test_switching_off_all_machines_takes_under_two_minutes(application):
    def all_are_off():
        return all(attempt(*on(node), "true").returncode for node in NODES)

    with application.writing():
        pass
    began = time.monotonic()
    everywhere("systemctl start --no-block poweroff.target")
    wait_for(all_are_off, 120, 1)
    print(f"off after {time.monotonic() - began:.0f} s")  # noqa: T201
