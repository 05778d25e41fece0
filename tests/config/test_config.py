"""Options: their sources, which source wins, and all refusals."""

import subprocess
import sys

import attrs
import pytest

from cluster.config import Config, load
from cluster.config.structuring import structured
from cluster.errors import ConfigError
from cluster.parsing.option_table import option, options_of, release

TLS = ("--tls-cert", "/c", "--tls-ca", "/a")
PREFER = ("--tls-mode", "prefer")


def refusal(arguments=(), environment=None):
    """Return the error with which these options are refused, and check that it is one line."""
    with pytest.raises(ConfigError) as caught:
        load(list(arguments), environment or {}, host_name="h")
    text = str(caught.value)
    assert "\n" not in text
    return text


def test_defaults():
    config = load([], {}, host_name="web1")
    assert config.node_id == "web1-7946"
    assert (config.bind, config.http) == ("127.0.0.1:7946", "127.0.0.1:8946")
    assert (config.replication_factor, config.virtual_nodes) == (3, 1024)
    assert (config.request_timeout_s, config.clock_offset_max_ms) == (2.0, 500)
    assert (config.value_max_bytes, config.frame_max_bytes) == (1024**2, 4 * 1024**2)
    assert (config.advertise, config.seeds, config.trace) == ("", (), None)
    assert config.founding.founders == 1


def test_flag_wins_over_environment_over_file_over_default(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text('zone = "file"\ncluster_name = "file"\nnode_id = "file"\nweight = 2\n')
    environment = {"HYPERCACHE_ZONE": "variable", "HYPERCACHE_CLUSTER_NAME": "variable"}
    config = load(["--config", str(file), "--zone", "flag"], environment)
    assert (config.zone, config.cluster_name, config.node_id) == ("flag", "variable", "file")
    assert config.weight == 2.0
    assert config.codec == "msgpack"


def test_the_file_can_be_named_by_the_environment(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text('zone = "z"')
    assert load([], {"HYPERCACHE_CONFIG": str(file)}).zone == "z"


def test_every_option_can_come_from_each_source(tmp_path):
    texts = {
        "node-id": "n1", "cluster-name": "c", "bind": "127.0.0.1:1", "advertise": "a.example:2",
        "seed": "b.example:3", "bootstrap-expect": "3", "http": "off", "replication-factor": "2",
        "virtual-nodes": "512", "zone": "z", "weight": "1.5", "request-timeout": "250ms",
        "value-max": "64KiB", "frame-max": "1MiB", "clock-offset-max": "1s", "codec": "json",
        "membership": "static", "probe-interval": "2s", "probe-timeout": "100ms",
        "probe-sample": "2", "join": "yes", "remove-dead-after": "6h",
        "sync-interval": "5s", "no-anti-entropy": "true", "accept-old-journals": "true",
        "rebalance-rate": "8MiB", "rebalance-sources": "2", "no-rebalance": "true",
        "no-hints": "true", "hint-ttl": "1h", "tombstone-ttl": "2h", "hint-count-max": "5",
        "hint-bytes-max": "1MiB", "tombstone-bytes-max": "1MiB",
        "hint-node-count-max": "4", "hint-node-bytes-max": "512KiB",
        "read-consistency": "one", "write-consistency": "ALL",
        "trace-max": "1GiB",
        "trace": "/t", "trace-sample": "0.5", "otlp": "http://c.example:4318", "otlp-sample": "1",
        "watch-steps": "true", "chaos": "true", "auth-file": "/a", "insecure": "true",
            "no-hedging": "true", "no-read-repair": "true",
        "log-level": "debug", "log-format": "json", "memory-max": "16MiB", "eviction": "none",
        "client-memory-max": "8MiB",
        "compression": "zstd",
        "ordered-steps-max": "5000", "ordered-bytes-max": "8MiB", "script-steps-max": "5000",
        "tls-cert": "/c", "tls-key": "/k", "tls-ca": "/a", "tls-client-auth": "required",
        "tls-mode": "prefer", "allowed-host": "cache.example",
        "transport": "a:B,c=d", "seed-source": "e:F", "also-tcp": "true",
        "data-dir": "/d", "default-data-dir": "/e", "fsync-interval": "2s",
        "backup-max-age": "26h",
        "resp": "127.0.0.1:3", "resp-master": "web", "resp-redeliver": "all", "resp-evict": "1,2",
        "resp-ordered-evict": "3",
        "notify-keyspace-events": "KEA",
        "resp-spread": "true", "resp-request-max": "2MiB", "resp-ordered": "127.0.0.1:4",
    }  # fmt: skip
    # It contradicts `data-dir`; see `test_disk_choice.py`.
    assert {*texts, "memory-only"} == {each.name for each in options_of(Config)}
    switches = {each.name for each in options_of(Config) if each.switch}
    by_flag = load(
        [
            part
            for name, text in texts.items()
            for part in ([f"--{name}"] if name in switches else [f"--{name}", text])
        ],
        {},
    )
    variables = {
        "HYPERCACHE_" + name.upper().replace("-", "_"): text for name, text in texts.items()
    }
    file = tmp_path / "node.toml"
    file.write_text("".join(f'{n.replace("-", "_")} = "{text}"\n' for n, text in texts.items()))
    assert by_flag == load([], variables) == load(["--config", str(file)], {})
    assert by_flag.seeds == ("b.example:3",)
    assert by_flag.http is None
    assert (by_flag.request_timeout_s, by_flag.value_max_bytes) == (0.25, 65536)
    changed = [each.field for each in options_of(Config) if each.name in texts]
    default = load([], {}, host_name="h")
    assert all(getattr(by_flag, name) != getattr(default, name) for name in changed)


@pytest.mark.parametrize(
    "name",
    ["CONFIG", "AUTH_FILE", "TLS_CERT", "TLS_KEY", "TLS_CA", "TLS_CLIENT_AUTH", "DATA_DIR"],
)
def test_an_empty_value_never_leaves_a_node_open(name):
    variable = f"HYPERCACHE_{name}"
    for empty in ("", "  ", '""'):
        assert refusal([], {variable: empty}).startswith(f"{variable}: ")
    flag = "--" + name.lower().replace("_", "-")
    assert refusal([flag, ""]).startswith(f"{flag}: ")
    assert load([], {"HYPERCACHE_TRACE": "", "HYPERCACHE_ZONE": ""}).trace is None, (
        "other variables may be empty, as templates leave them"
    )


@pytest.mark.parametrize(
    "arguments",
    [
        ["--tls-client-auth", "hunter2"],
        ["--config", "hunter2"],
        ["--password", "hunter2"],
        ["--token", "hunter2", "--zone", "a"],
        ["--otlp", "https://ada:hunter2@collector.example"],
        ["--seed", "ada:hunter2@n1:7946"],
    ],
)
def test_a_password_in_the_wrong_place_is_not_repeated(arguments):
    text = refusal(arguments)
    assert arguments[0] in text
    assert "hunter2" not in text


def test_lists(tmp_path):
    wanted = ("a:1", "b:2")
    file = tmp_path / "node.toml"
    file.write_text('seed = ["a:1", "b:2"]')
    assert load(["--seed", "a:1", "--seed", "b:2"], {}).seeds == wanted
    assert load([], {"HYPERCACHE_SEED": "a:1, b:2"}).seeds == wanted
    assert load(["--config", str(file)], {}).seeds == wanted
    assert load(["--seed", "c:3"], {"HYPERCACHE_SEED": "a:1"}).seeds == ("c:3",)
    assert load([], {"HYPERCACHE_SEED": ""}).seeds == ()


@pytest.mark.parametrize(
    ("option", "text", "part"),
    [
        ("node-id", "a b", "not a valid name"),
        ("node-id", "x" * 65, "not a valid name"),
        ("cluster-name", "ü", "not a valid name"),
        ("bind", "127.0.0.1:", "host:port"),
        ("bind", "127.0.0.1:65536", "host:port"),
        ("bind", "::1:7946", "[::1]:7946"),
        ("bind", "[zz]:1", "IPv6"),
        ("bind", ":1", "host name"),
        ("seed", "node2..example:7946", "host name"),
        ("seed", ".example:7946", "host name"),
        ("advertise", f"{'n' * 64}.example:7946", "host name"),
        ("allowed-host", "cache..example", "host name"),
        ("seed", "host:0", "port 0"),
        ("bind", "tcp://127.0.0.1:7946", "a URL"),
        ("bootstrap-expect", "0", "1 to 256"),
        ("bootstrap-expect", "-1", "not a whole number"),
        ("http", "on", "host:port"),
        ("replication-factor", "0", "1 to 16"),
        ("replication-factor", "three", "not a whole number"),
        ("virtual-nodes", "1000", "power of two"),
        ("virtual-nodes", "0", "power of two"),
        ("virtual-nodes", "128", "256 to 65536"),
        ("weight", "0", "0.01 to 100"),
        ("weight", "nan", "not a number"),
        ("weight", "heavy", "not a number"),
        ("request-timeout", "2", "ms, s, m, h or d"),
        ("request-timeout", "0s", "1ms to 1h"),
        ("request-timeout", "5M", "not a duration"),
        ("request-timeout", "1,5s", "not a duration"),
        ("request-timeout", "2s3", "not a duration"),
        ("read-consistency", "TWO", "ONE, QUORUM, ALL, LINEARIZABLE"),
        ("value-max", "1000", "KiB"),
        ("value-max", "1M", "MiB for powers of 1024, MB for powers of 1000"),
        ("value-max", "0.3B", "whole number of bytes"),
        ("clock-offset-max", "1.5ms", "whole number of milliseconds"),
        ("codec", "pickle", "msgpack, json"),
        ("trace-sample", "1.1", "0 to 1"),
        ("log-level", "loud", "debug, info"),
        ("log-format", "xml", "text, json"),
        ("allowed-host", "http://cache.example", "not a host name"),
    ],
)
def test_a_bad_value_is_refused_in_one_line_that_names_the_option(option, text, part, tmp_path):
    key = option.replace("-", "_")
    variable = f"HYPERCACHE_{key.upper()}"
    file = tmp_path / "node.toml"
    file.write_text(f'{key} = "{text}"\n')
    for place, line in (
        (f"--{option}", refusal([f"--{option}={text}"])),
        (f"node.toml: {key}", refusal(["--config", str(file)])),
    ):
        assert place in line
        assert part in line
    if option != "seed":  # a list there
        line = refusal([], {variable: text})
        assert line.startswith(variable)
        assert part in line


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        (["--auth-file", "/a"], ""),
        (["--resp", "10.0.0.1:1", "--auth-file", "/a"], "sent to --resp 10.0.0.1:1"),
        (["--bind", "10.0.0.1:1", "--auth-file", "/a"], ""),
        (["--http", "10.0.0.1:1", "--auth-file", "/a"], "sent to --http 10.0.0.1:1"),
        (["--http", "10.0.0.1:1", "--auth-file", "/a", "--insecure"], ""),
        (["--http", "10.0.0.1:1", "--auth-file", "/a", *TLS], ""),
        (["--http", "10.0.0.1:1", "--auth-file", "/a", *TLS, *PREFER], "tokens sent to"),
    ],
)
def test_a_node_reports_tokens_that_cross_the_network_without_tls(arguments, part):
    """`part` is a part of the warning; "": there is no warning."""
    said = load(arguments, {}).token_warning()
    assert part in said
    assert bool(said) == bool(part)


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        (["--nodeid", "x"], "--nodeid x; is it --node-id?"),
        (["--node-id", ""], "--node-id: '' is not a valid name"),
        (["--no-hints=false"], "--no-hints: takes no value; write it alone, or leave it out"),
        (["--trace="], "--trace: '' is not a file path"),
        (["--node", "x"], "--node"),  # no abbreviations: a new option must not change an old line
        (["--zone"], "--zone"),
        (["stray"], "stray"),
        (["--zone", "a", "--zone", "b"], "--zone: takes one value"),
        (["--config", "/no/such/file.toml"], "/no/such/file.toml"),
        (["--bind", "0.0.0.0:7946"], "--advertise: needed"),
        (["--bind", "[::]:7946"], "--advertise: needed"),
        (["--bind", "[0::0]:7946"], "--advertise: needed"),
        (["--bind", "0:7946"], "--advertise: needed"),
        (["--advertise", "0.0.0.0:1"], "--advertise"),
        (["--value-max", "3MiB", "--frame-max", "4MiB"], "--frame-max"),
        (
            ["--tombstone-ttl", "190m"],
            "--tombstone-ttl: 11400 s is too short for --hint-ttl 10800",
        ),
        (PREFER, "--tls-mode: needs --tls-cert"),
        (["--hint-ttl", "4h"], "for more than 15000 s"),
        (["--http", "127.0.0.1:7946"], "--http"),
        (["--http", "0.0.0.0:7946"], "--http"),
        (["--resp", "127.0.0.1:7946"], "--resp"),
        (["--resp", "127.0.0.1:8946"], "--resp: 127.0.0.1:8946 is the address of --http"),
    ],
)
def test_other_refusals(arguments, part):
    assert part in refusal(arguments)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["--seed", "node2:7946"], "--bind 127.0.0.1:7946"),
        (["--seed", "localhost:1", "--seed", "10.0.0.2:7946"], "10.0.0.2:7946 appears"),
        (["--seed", "10.0.0.2:1", "--bind", "[::]:7", "--advertise", "[::1]:7"], "--advertise"),
        (["--seed", "127.0.0.2:7946", "--seed", "[::1]:7946"], None),
        (["--seed", "Localhost.:7946"], None),
        (["--seed", "node2:7946", "--bind", "10.0.0.1:7946"], None),
        (["--seed", "node2:7946", "--advertise", "node1:7946"], None),
        ([], None),
    ],
)
def test_a_node_that_other_machines_cannot_reach_is_doubted(arguments, expected):
    warning = load(arguments, {}).advertise_warning()
    assert (expected in warning) if expected else not warning


def test_one_start_tells_the_first_five_mistakes_and_where_each_was_made(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text('weight = true\nnodeid = 1\nzone = "a b"\njion = true\ncodec = "xml"')
    told = refusal(["--config", str(file), "--seed", "a:"], {"HYPERCACHE_CODEC": "pickle"})
    assert [each.partition("; ")[0].removeprefix(str(tmp_path)) for each in told.split(" | ")] == [
        "--seed: 'a:' is not an address",
        "/node.toml: zone: 'a b' is not a valid name",
        "/node.toml: weight: takes text or a number, not true",
        "HYPERCACHE_CODEC: 'pickle' is not one of msgpack, json",
        "/node.toml: unknown key 'jion'",
    ]


def test_a_mistake_of_ours_is_none_of_the_user():
    @attrs.frozen(kw_only=True)
    class Broken:
        size: int = option("size", lambda text: text.no_such_thing, "N", None, "")

    with pytest.raises(AttributeError):
        structured(Broken, {"size": (["1"], "--size")})


@pytest.mark.slow
def test_a_client_command_that_checks_variables_does_not_load_cattrs():
    loaded = "import cluster.config, sys; sys.exit('cattrs' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", loaded], check=False).returncode == 0


def test_an_unknown_variable_is_refused():
    line = refusal([], {"HYPERCACHE_NODEID": "x"})
    assert line.startswith("HYPERCACHE_NODEID")
    assert "is it HYPERCACHE_NODE_ID?" in line
    assert "is it HYPERCACHE_TARGET?" in refusal([], {"HYPERCACHE_TARGETS": "x"})
    client = {"HYPERCACHE_TARGET": "a:1", "HYPERCACHE_TIMEOUT": "2s", "PATH": "/bin"}
    assert load([], client).seeds == ()


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ('nodeid = "x"', "unknown key 'nodeid'; is it node_id?"),
        ("memory_max_bytes = 1", "is it memory_max?"),
        ('config = "x"', "unknown key 'config'"),
        ("[zone]\nname = 1", "zone: takes text or a number, not a table"),
        ("weight = true", "weight: takes text or a number, not true"),
        ("zone = [1]", "not a list"),
        ('seed = [["a:1"]]', "not a list"),
        ("tls_ca = {a = 1}", "tls_ca: takes text or a number, not a table"),
        ("zone = ", "not valid TOML"),
        ("zone = 1\nzone = '\x80'", "save it as UTF-8"),
        ("\nzone = n1", "(at line 2, column 8); write options as in node_id"),
        ("[hypercache]\nzone = 2", "hypercache: is a table; write options at the top"),
        ('seeds = ["a:1"]', "unknown key 'seeds'; is it seed?"),
        ("node-id = 1\nnode_id = 1", "node_id: is set twice"),
        ("zone = true", "not true"),
        ("zone = 2026-01-01", "not a date"),
        ("\nzone = 2026-02-30", "Invalid date"),
        ("weight = nan", "'nan' is not a number"),
        ("weight = " + "9" * 5000, "not valid TOML"),
        (f'memory_max = "{"9" * 400}B"', "is not a whole number of bytes"),
        (f'request_timeout = "{"9" * 400}s"', "is out of range; 1ms to 1h is allowed"),
        (f'clock_offset_max = "{"9" * 400}s"', "is not a whole number of milliseconds"),
        ("\nzone = 1\nzone = 2", "Cannot overwrite a value"),
        ("zone = " + "[" * 5000, "not valid TOML"),
        ("a." * 500 + "zone = 1", "a: is a table"),
    ],
)
def test_a_bad_file_is_refused(text, part, tmp_path):
    file = tmp_path / "node.toml"
    file.write_bytes(text.encode("latin-1"))
    line = refusal(["--config", str(file)])
    assert "node.toml" in line
    assert part in line
    assert len(line) < 500


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_file_is_read_however_an_editor_saves_it(encoding, end, tmp_path):
    file = tmp_path / "node.toml"
    lines = ["# Zürich", 'node_id = "n1"', "weight = 2", ""]
    file.write_bytes(end.join(lines).encode(encoding))
    config = load(["--config", str(file)], {})
    assert (config.node_id, config.weight) == ("n1", 2.0)


def test_files_that_a_file_names_stand_beside_it_or_in_the_working_directory(tmp_path, monkeypatch):
    beside, here = tmp_path / "etc", tmp_path / "here"
    beside.mkdir()
    here.mkdir()
    monkeypatch.chdir(here)
    file = beside / "node.toml"
    file.write_text('tls-cert = "node.pem"\nauth_file = " \'auth.toml\'"\ntrace = "new.trace"\n')

    def found():
        config = load(["--config", str(file)], {})
        return config.tls_cert, config.auth_file, config.trace

    assert found() == (str(beside / "node.pem"), str(beside / "auth.toml"), "new.trace")
    (here / "node.pem").touch()
    assert found()[0] == "node.pem", "only the working directory has it"
    (beside / "node.pem").touch()
    assert found()[0] == str(beside / "node.pem")
    file.write_text('tls-cert = "/c"\nauth_file = "x/../auth.toml"\n')
    assert found()[:2] == ("/c", str(beside / "x/../auth.toml"))
    file.write_text('tls-cert = ""')
    assert "tls-cert: '' is not a file path" in refusal(["--config", str(file)])


@pytest.mark.parametrize(
    ("text", "field", "value"),
    [
        ('node-id = "n1"', "node_id", "n1"),
        ('Node_ID = " n1 "', "node_id", "n1"),
        ("node_id = 5", "node_id", "5"),
        ('log_level = "WARNING"', "log_level", "warning"),
        ('log_level = "warn"', "log_level", "warning"),
        ('codec = "JSON"', "codec", "json"),
        ("no_hints = true", "no_hints", True),
        ("no_hints = 1", "no_hints", True),
        ('no_hints = "no"', "no_hints", False),
        ("http = false", "http", None),
        ('http = "OFF"', "http", None),
        ("replication_factor = 2.0", "replication_factor", 2),
        ("hint_count_max = 1_000", "hint_count_max", 1000),
        ('hint_count_max = "1_000"', "hint_count_max", 1000),
        ('weight = "2"', "weight", 2.0),
        ("memory_max = 0", "memory_max_bytes", 0),
        ('seed = "a:1, b:2,"', "seeds", ("a:1", "b:2")),
    ],
)
def test_usual_ways_to_write_an_option_in_a_file(text, field, value, tmp_path):
    file = tmp_path / "node.toml"
    file.write_text(text)
    assert getattr(load(["--config", str(file)], {}), field) == value


@pytest.mark.parametrize(
    ("variable", "text", "field", "value"),
    [
        ("NO_HINTS", "1", "no_hints", True),
        ("NO_HINTS", "TRUE", "no_hints", True),
        ("NO_HINTS", "off", "no_hints", False),
        ("NODE_ID", '"n1"', "node_id", "n1"),
        ("NODE_ID", "'n1'\r", "node_id", "n1"),
        ("SEED", " a:1 , b:2 ", "seeds", ("a:1", "b:2")),
        ("SEED", '"a:1 b:2"', "seeds", ("a:1", "b:2")),
        ("TRACE", "", "trace", None),
        ("HTTP", "", "http", "127.0.0.1:8946"),
    ],
)
def test_usual_ways_to_write_a_variable(variable, text, field, value):
    assert getattr(load([], {f"HYPERCACHE_{variable}": text}), field) == value


def test_usual_ways_to_write_a_flag():
    config = load(["--node_id", "n_1", "--log-level=WARNING", "--seed", "a:1,b:2"], {})
    assert (config.node_id, config.log_level, config.seeds) == ("n_1", "warning", ("a:1", "b:2"))


def test_variables_that_kubernetes_sets_for_a_service_of_that_name_are_not_ours():
    service = {
        "HYPERCACHE_SERVICE_HOST": "10.0.0.1",
        "HYPERCACHE_SERVICE_PORT": "7946",
        "HYPERCACHE_SERVICE_PORT_HTTP": "8946",
        "HYPERCACHE_PORT": "tcp://10.0.0.1:7946",
        "HYPERCACHE_PORT_7946_TCP": "tcp://10.0.0.1:7946",
        "HYPERCACHE_PORT_7946_TCP_ADDR": "10.0.0.1",
        "HYPERCACHE_NODES_PORT_7946_TCP_PROTO": "tcp",
    }
    assert load([], service, host_name="h") == load([], {}, host_name="h")
    assert "unknown option" in refusal([], {"HYPERCACHE_PORT": "7946"})


def test_a_huge_file_is_refused(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text("#" * (1024 * 1024 + 1))
    assert "larger than" in refusal(["--config", str(file)])


def test_founders():
    assert load(["--seed", "a:1"], {}).founding.founders == 0, "with only a seed it founds no ring"
    assert load(["--seed", "a:1", "--bootstrap-expect", "3"], {}).founding.founders == 3
    assert load(["--bootstrap-expect", "3"], {}).founding.founders == 3


def test_default_node_ids():
    assert load(["--bind", "[::1]:5"], {}, host_name="a_b c.ü").node_id == "a_b-c.--5"
    assert len(load([], {}, host_name="h" * 100).node_id) == 64
    first = load(["--bind", "127.0.0.1:0"], {}, host_name="h").node_id
    assert first.startswith("h-")
    assert first != "h-0"


def test_durations_and_sizes():
    for text, seconds in (
        ("250ms", 0.25), ("1.5m", 90), ("1h", 3600), ("0.5s", 0.5), ("1.5 S", 1.5), ("5 min", 300),
        ("1 hour", 3600), ("10m30s", 630), ("10m 30s", 630),
    ):  # fmt: skip
        assert load(["--request-timeout", text], {}).request_timeout_s == seconds
    for text, size in (
        ("1B", 1), ("1.5KiB", 1536), ("2MiB", 2 << 20), ("1 mib", 1 << 20), ("64Ki", 1 << 16),
        ("1MB", 1_000_000), ("2 kB", 2000), ("500 bytes", 500),
    ):  # fmt: skip
        assert load(["--value-max", text], {}).value_max_bytes == size


def test_help_shows_every_option_with_its_default(capsys):
    with pytest.raises(SystemExit) as ended:
        load(["--help"], {})
    assert ended.value.code == 0
    text = " ".join(capsys.readouterr().out.split())
    for each in options_of(Config):
        assert f"{each.flag} {each.metavar}" in text
        assert each.help in text
        shown = each.unset if each.default is None else (each.default or '""')
        assert each.switch or f"(default: {shown})" in text


def test_version(capsys):
    with pytest.raises(SystemExit) as ended:
        load(["--version"], {})
    assert ended.value.code == 0
    assert capsys.readouterr().out == f"hypercache {release()}\n"


def test_as_json_is_plain():
    shown = load(["--seed", "a:1"], {}, host_name="h").as_json()
    assert set(shown) == {each.field for each in options_of(Config)}
    assert shown["seeds"] == ["a:1"]
    assert shown["bootstrap_expect"] is None
    assert shown["read_consistency"] == "QUORUM"


def test_certificates_belong_together():
    cert, ca = ["--tls-cert", "/c"], ["--tls-ca", "/a"]
    assert refusal(["--tls-key", "/k"]).startswith("--tls-key: needs --tls-cert")
    assert refusal(ca).startswith("--tls-ca: needs --tls-cert")
    required = ["--tls-client-auth", "required"]
    assert refusal([*required, *ca]).startswith("--tls-ca: needs --tls-cert")
    assert refusal([*required, *cert]).startswith("--tls-client-auth: needs --tls-ca")
    assert load([*required, *cert, *ca], {}).tls_client_auth == "required"


def test_an_interval_of_0_needs_no_unit():
    found = [load(["--fsync-interval", text], {}).fsync_interval_s for text in ("0", "0s", "10ms")]
    assert found == [0.0, 0.0, 0.01]
    with pytest.raises(ConfigError, match="'1ms' is out of range; 10ms to 1h is allowed"):
        load(["--fsync-interval", "1ms"], {})


@pytest.fixture
def home(tmp_path, monkeypatch):
    """A home directory, and another working directory."""
    for name in ("home", "work"):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / "work")
    return tmp_path / "home"


def test_a_tilde_is_the_home_directory_in_every_path_from_every_source(home):
    paths = [each for each in options_of(Config) if each.metavar in ("FILE", "DIR")]
    assert len(paths) >= 6
    (home / "node.toml").write_text("".join(f'{each.key} = "~/{each.key}"\n' for each in paths))
    for config in (
        load([f"{each.flag}=~/{each.key}" for each in paths], {}),
        load([], {each.variable: f"~/{each.key}" for each in paths}),
        load(["--config=~/node.toml"], {}),
        load([], {"HYPERCACHE_CONFIG": "~/node.toml"}),
    ):
        found = [getattr(config, each.field) for each in paths]
        assert found == [str(home / each.key) for each in paths]
    for text in ("a/~", "./~/data", "~no such user"):
        assert load(["--data-dir", text], {}).data_dir == text


def test_records_in_a_folder_named_tilde_are_not_passed_over(home):
    (home / "node.toml").write_text('data_dir = "~/data"\n')
    for folder, arguments in (
        (home, ["--config", "~/node.toml"]),
        (home.parent / "work", ["--data-dir", "~/data"]),
    ):
        (folder / "~" / "data").mkdir(parents=True)
        assert f"{home}/data for the home directory, or {folder}/~/data for" in refusal(arguments)


def test_a_tilde_without_a_home_directory_is_refused(monkeypatch):
    monkeypatch.setattr("os.path.expanduser", lambda text: text)
    assert "needs a home directory" in refusal(["--data-dir", "~/data"])


def test_a_port_alone_is_on_loopback_and_a_host_alone_has_the_usual_port():
    config = load(["--bind", "7000", "--http", "8000", "--resp", "6380"], {})
    assert (config.bind, config.http) == ("127.0.0.1:7000", "127.0.0.1:8000")
    assert config.resp == "127.0.0.1:6380"
    hosts = ["--bind", "a", "--advertise", "b", "--seed", "[::1]", "--http", "c", "--resp", "d"]
    config = load(hosts, {})
    assert (config.bind, config.advertise, config.seeds) == ("a:7946", "b:0", ("[::1]:7946",))
    assert (config.http, config.resp) == ("c:8946", "d:6379")
    for switch in ("1", "true"):
        assert "as in 127.0.0.1:6379" in refusal([], {"HYPERCACHE_RESP": switch})
