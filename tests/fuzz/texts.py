"""Text written by people and saved by programs: options, identities, trace files, trace
contexts.
"""

import contextlib
import io
import tempfile
from pathlib import Path

from actors.__main__ import main as show
from cluster.config import Config
from cluster.config.file import options_in
from cluster.config.structuring import structured
from cluster.core.identity.rules import RulesError
from cluster.core.telemetry.spans import context_of
from cluster.errors import ConfigError
from cluster.gateway.access.identity_rules import parse_rules
from cluster.parsing.option_table import options_of
from cluster.parsing.text_file import text_of
from tests.actors.kit.trace_files import add, batched, handled, log, save
from tests.fuzz.changes import spoilt
from tests.fuzz.parser import Parser

FOLDER = tempfile.TemporaryDirectory(prefix="hypercache-fuzz-")

# --------------------------------------------------------------------------- options

OPTIONS_FILE = """\
# Zürich
node_id = "n1"
seeds = ["a:1", 'b:2']
weight = 2.0
no_hints = true
[hypercache]
memory_max = "64MiB"
zone = "east"
""".encode()
AUTH_FILE = b"""\
[peer]
secret_file = "peer.secret"
required = true

[[token]]
id = "web"
sha256 = "a4b5c6d7e8f90123a4b5c6d7e8f90123a4b5c6d7e8f90123a4b5c6d7e8f90123"
scopes = ["read", "write"]
key_prefixes = ["web:"]
expires = 2030-01-31

[[identity]]
certificate_name = "ops.example"
scopes = ["admin"]

[anonymous]
scopes = ["read"]

[verifier]
class = "my.module:Verifier"
options = { issuer = "x", since = 2030-01-31T12:00:00Z }
"""
SECRETS = b"# new\n" + b"0123456789abcdef" * 4 + b"\n\n" + b"b" * 32 + b"\n"
ENCODINGS = ("utf-8", "utf-8", "utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32", "latin-1")
ENDS = ("\n", "\n", "\r\n", "\r")


def saved(rng, whole):
    """Return a damaged file as different editors save it."""
    text = spoilt(rng, whole, (OPTIONS_FILE, AUTH_FILE)).decode(errors="surrogateescape")
    text = text.replace("\n", rng.choice(ENDS))
    encoding = rng.choice(ENCODINGS)
    return text.encode(encoding, errors="replace" if encoding != "utf-8" else "surrogateescape")


WORDS = (
    *("nan", "inf", "-inf", "-1", "0", "1e400", "0x10", "true", "[]", "[1, 2]", "{a = 1}", '""'),
    *("2030-02-30", "2030-01-31", "1970-01-01T00:00:00Z", "0001-01-01T00:00:00+14:00", "25:00:00"),
    *(f'"{text}"' for text in ("nan", "\\u0000", "1e400", "-1s", "a:99999", "[::g]:1", "ONE", ".")),
    *(f'"{digits}{unit}"' for digits in ("9" * 400, "0.3") for unit in ("", "s", "B", "KiB", "%")),
    *("9" * 30, "9" * 5000, "[" * 2000, "a." * 2000 + "b = 1"),
)
NAMES = [each.key for each in options_of(Config)]


def option_file(rng):
    """Return a damaged options file, or an option with a value of the wrong type."""
    if rng.randrange(2):
        return saved(rng, OPTIONS_FILE)
    group = "" if rng.randrange(5) else rng.choice(("a", "tool.x", "x." * 300 + "x")) + "."
    return f"{group}{rng.choice(NAMES)} = {rng.choice(WORDS)}".encode()


def identity_file(rng):
    """Return a damaged identity file, perhaps with a value of the wrong type in one line."""
    if rng.randrange(2):
        return saved(rng, AUTH_FILE)
    lines = AUTH_FILE.decode().splitlines()
    at = rng.randrange(len(lines))
    name, equals, _ = lines[at].partition(" = ")
    lines[at] = f"{name} = {rng.choice(WORDS)}" if equals else rng.choice((*lines, "[peer.x]"))
    return "\n".join(lines).encode()


def options(data):
    written = options_in(text_of(data, "node.toml"), "node.toml", options_of(Config))
    config = structured(Config, written)
    config.validate()
    return config


OPTION_FILES = Parser(
    name="options", make=option_file, parse=options,
    refusals=(ConfigError,), bytes_per_byte=400, bytes_at_least=4 << 20,
)  # fmt: skip


def rules(data):
    return parse_rules(text_of(data, "auth.toml"), lambda _: SECRETS.decode())


def are_tight(found, _):
    """Check that bad input gives no unintended permissions."""
    assert found.keys
    for rule in found.tokens.values():
        assert rule.identity.scopes
        assert rule.expires_ms >= 0


IDENTITIES = Parser(
    name="identities", make=identity_file, parse=rules,
    refusals=(ConfigError, RulesError), check=are_tight, bytes_per_byte=400,
    bytes_at_least=4 << 20,
)  # fmt: skip


def secrets(data):
    text = text_of(data, "peer.secret")
    return parse_rules('[peer]\nsecret_file = "x"', lambda _: text)


SECRET_FILES = Parser(
    name="secrets", make=lambda rng: saved(rng, SECRETS), parse=secrets,
    refusals=(ConfigError, RulesError),
)  # fmt: skip

# --------------------------------------------------------------------------- trace contexts

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
CONTEXTS = tuple(
    f"{version}-{TRACE}-{SPAN}-{flags}{more}".encode()
    for version, flags, more in (("00", "01", ""), ("00", "03", ""), ("cc", "01", "-more"))
)


def is_right(context, data):
    """Check that the parsed context stands for the header that was given."""
    if context:
        version, trace, span, flags, *more = data.decode("latin-1").strip().split("-")
        assert (trace + span) == context.hex()
        assert int(flags, 16) & 1
        assert version != "ff"
        assert version != "00" or not more
        assert int(trace, 16)
        assert int(span, 16)


TRACE_CONTEXTS = Parser(
    name="contexts", make=lambda rng: spoilt(rng, rng.choice(CONTEXTS), CONTEXTS),
    parse=lambda data: context_of(data.decode("latin-1")), check=is_right,
)  # fmt: skip

# --------------------------------------------------------------------------- trace files


def trace_files():
    """Return trace files as nodes write them."""
    folder = Path(FOLDER.name)
    paths = batched(folder)
    trace = log("n4")
    handled(trace, 0.5, "/n4/replicator", 77)
    add(trace, 0.6, "crash", "/n4/replicator", 78, outcome="ValueError")
    return [Path(path).read_bytes() for path in (*paths, save(trace, folder))]


TRACES = trace_files()
VIEWS = ((), ("--json",), ("--stats",), ("--slow", "3"), ("--tree",), ("--perfetto",))
CHAIN = ("--chain", "abc")


def shown(data):
    """Show a trace file in one of the views; return exit status and errors."""
    path = Path(FOLDER.name, "case.trace")
    path.write_bytes(data)
    view = VIEWS[len(data) % len(VIEWS)]
    if view == ("--perfetto",):
        view = (*view, str(Path(FOLDER.name, "case.json")))
    with (
        contextlib.redirect_stdout(io.StringIO()),
        contextlib.redirect_stderr(io.StringIO()) as said,
    ):
        status = show([str(path), *view, *(CHAIN if "--tree" in view else ())])
    return status, said.getvalue()


def is_explained(found, _):
    status, said = found
    assert status in (0, 1, 2)
    assert bool(status) == bool(said)
    assert len(said) < 2000


TRACE_FILES = Parser(
    name="traces", make=lambda rng: spoilt(rng, rng.choice(TRACES), TRACES), parse=shown,
    check=is_explained, bytes_at_least=4 << 20,
)  # fmt: skip

PARSERS = (OPTION_FILES, IDENTITIES, SECRET_FILES, TRACE_CONTEXTS, TRACE_FILES)
