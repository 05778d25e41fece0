"""Makes the reference from the code.

In a page, a line `<!-- generated: NAME ARGUMENT ... -->` is replaced by the Markdown that the
function NAME of `GENERATORS` returns. So is a quotation directly below it, which tells readers of
the Markdown where else to look.
"""

import ast
import importlib
import inspect
import pkgutil
import re
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import attrs
import trio
import trustme
from sphinx.application import Sphinx
from sphinx.ext import napoleon
from sphinx.pycode import ModuleAnalyzer

from chaos.runner.scenario import SCENARIOS
from cluster.cli.main import MODULES, declared_commands
from cluster.cli.shell import ClientOptions
from cluster.client import connect
from cluster.config import Config
from cluster.core.messages.operations import FailureCode
from cluster.core.redis.syntax import SYNTAX
from cluster.core.redis.table import COMMANDS
from cluster.core.telemetry.metrics import OLD_NAMES
from cluster.gateway.http.endpoints import ENDPOINTS
from cluster.launch import launch_cluster
from cluster.parsing.option_table import Option, options_of
from cluster.wire.client_messages import CLIENT_MESSAGES
from cluster.wire.messages import NODE_MESSAGES

MARK = re.compile(r"^<!-- generated: (.+) -->(?:\n>.*)*$", re.MULTILINE)
PATIENCE_S = 300
REDIS_GROUPS = {"generic": "Keys", "pubsub": "Channels", "sorted-set": "Sorted set"}
"""Titles of groups, where they differ from the name."""
COUNTED = (
    "cluster.core.replication.context:Counters",
    "cluster.core.requests.coordinator:Coordinator.gauges",
    "cluster.core.requests.replica:ReplicaCounters",
    "cluster.core.anti_entropy.digest_responder:ResponderCounters",
    "cluster.core.anti_entropy.tombstone_gc:TombstoneGcCounters",
    "cluster.core.transfer.recovery:RecoveryCounters",
    "cluster.services.replicator.digest_answers:DigestAnswers.statistics",
    "cluster.services.replicator.record_queries:RecordQueries._on_statistics",
)
"""Their docstrings describe the counters of the replicator."""
FIELD = re.compile(r"^    (\w+): (.*(?:\n {8}.*)*)", re.MULTILINE)


def _markdown(text: str) -> str:
    """Return a help text on one line, with flags as code and no other markup."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [re.sub(r"([*<\[|_])", r"\\\1", each) for each in parts[::2]]
    parts[::2] = [re.sub(r"(?<![\w-])--[a-z][a-z-]*", r"`\g<0>`", each) for each in parts[::2]]
    return "`".join(parts)


def _sentence(text: str) -> str:
    return _markdown(text[0].upper() + text[1:]) + "."


def _option(each: Option) -> str:
    term = f"`{f'{each.flag} {each.metavar}'.strip()}`"
    default = f"`{each.default}`" if each.default else _markdown(each.unset)
    return f"{term}\n: {_sentence(each.help)}" + ("" if each.switch else f" Default: {default}.")


def node_options() -> Iterator[str]:
    """Describe the options of a node, by topic."""
    for topic in reversed(Config.__bases__):
        notes = ModuleAnalyzer.for_module(topic.__module__).find_attr_docs()
        yield f"## {topic.__name__.removesuffix('Options')}"
        for each in options_of(topic):
            note = " ".join(notes.get((topic.__name__, each.field), ()))
            yield f"{_option(each)} {_markdown(note)}"


def client_options() -> Iterator[str]:
    """Describe the options that the commands for a cluster share."""
    return map(_option, options_of(ClientOptions))


def commands() -> Iterator[str]:
    """Describe each command of `hypercache`, with its own arguments."""
    for command in declared_commands(MODULES).values():
        usage, terms = f"hypercache {command.name}", []
        for (name, *_), details in command.arguments:
            word, nargs = details.get("metavar", ""), details.get("nargs")
            if name.startswith("-"):
                word = f"{name} {word or '|'.join(details.get('choices', ()))}".strip()
                nargs = None if details.get("required") else "?"
            usage += " " + {"?": "[{}]", "+": "{} ...", "*": "[{} ...]"}.get(nargs, "{}").format(
                word
            )
            if "help" in details:
                terms.append(f"`{word}`\n: {_sentence(details['help'])}")
        yield from (f"## {command.name}", f"`{usage}`", _sentence(command.text), *terms)


def redis_commands() -> Iterator[str]:
    """Describe the commands of Redis that nodes serve, by group."""
    for group in dict.fromkeys(each.group for each in COMMANDS.values()):
        yield f"## {REDIS_GROUPS.get(group, group.capitalize())}"
        for each in COMMANDS.values():
            if each.group == group:
                usage = " ".join([each.name.upper(), *SYNTAX[each.name]])
                only = " Only in databases 16 to 31." * each.needs_order
                yield f"`{usage}`\n: {_sentence(each.summary)}{only}"


async def _metric_families(folder: Path) -> dict[str, Any]:
    """Ask a node that has every part with metrics; each part registers them when it starts."""
    authority, pem = trustme.CA(), folder / "node.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    authority.cert_pem.write_to_path(folder / "ca.pem")
    options = [
        *(f"--tls-cert={pem}", f"--tls-ca={folder}/ca.pem", "--tls-mode=prefer", "--watch-steps"),
        *(f"--data-dir={folder}/data", f"--trace={folder}/trace", "--resp=127.0.0.1:0"),
    ]
    async with (
        launch_cluster(1, options=options, ready_timeout_s=PATIENCE_S) as nodes,
        connect(*nodes.addresses, timeout=PATIENCE_S) as cache,
    ):
        return (await cache.control("stats"))["metrics"]


def metrics() -> Iterator[str]:
    """Describe every metric, and list the old names."""
    with tempfile.TemporaryDirectory() as folder:
        families = trio.run(_metric_families, Path(folder))
    for name, family in families.items():
        if name not in OLD_NAMES.values():
            labels = ", ".join(f"`{each}`" for each in family["label_names"])
            kind = family["kind"] + (f", by {labels}" if labels else "")
            old = f" Also under its old name, `{OLD_NAMES[name]}`." if name in OLD_NAMES else ""
            yield f"`{name}` ({kind})\n: {_markdown(family['help'])}{old}"


def _fields(thing: Any) -> list[tuple[str, str]]:
    """Return the names and texts of a docstring's section, such as `Attributes:`."""
    return FIELD.findall(inspect.getdoc(thing) or "")


def fields(name: str) -> Iterator[str]:
    """Describe the names that the docstring of `module:Name` lists."""
    for field, text in _fields(pkgutil.resolve_name(name)):
        yield f"`{field}`\n: {_sentence(text.removesuffix('.'))}"


def counters() -> Iterator[str]:
    """Describe the counters of the replicator."""
    yield from sorted(each for name in COUNTED for each in fields(name))


def messages(senders: str) -> Iterator[str]:
    """Describe the messages that `clients` know, or only `nodes`."""
    for tag, kind in sorted({"clients": CLIENT_MESSAGES, "nodes": NODE_MESSAGES}[senders].items()):
        text = (inspect.getdoc(kind) or "").partition("Attributes:")[0]
        notes = [f"\n: `{name}`: {_markdown(note)}" for name, note in _fields(kind)]
        order = ", ".join(each.name for each in attrs.fields(kind))
        yield f"{tag} `{kind.__name__}({order})`\n: {_markdown(text)}{''.join(notes)}"


def error_codes() -> Iterator[str]:
    """Describe the codes with which nodes refuse requests."""
    notes = ModuleAnalyzer.for_module(FailureCode.__module__).find_attr_docs()
    for each in FailureCode:
        note = " ".join(notes["FailureCode", each.name])
        yield f"{each.value} `{each.name}`\n: {_markdown(note)}"


def routes(part: str) -> Iterator[str]:
    """Describe the HTTP endpoints for `data` or for `control`, with their arguments."""
    for each in ENDPOINTS:
        if each.is_data == {"data": True, "control": False}[part]:
            topic = f" (topic `{each.topic}`)" if each.topic else ""
            arguments = (*each.parameters, *(each.body or ()))
            notes = "".join(f"\n: `{one.name}`: {_markdown(one.help)}" for one in arguments)
            yield f"`{each.method} {each.path}`{topic}\n: {_markdown(each.summary)}{notes}"


def scenarios() -> Iterator[str]:
    """Describe the scenarios that come with the project."""
    for path in sorted(SCENARIOS.glob("[!_]*.py")):
        yield f"`{path.stem}`\n: {_markdown(ast.get_docstring(ast.parse(path.read_text())) or '')}"


def example(name: str) -> Iterator[str]:
    """Show a program of docs/examples."""
    yield f"```python\n{(Path(__file__).parents[1] / 'examples' / name).read_text()}```"


def python(module_name: str, *names: str) -> Iterator[str]:
    """Describe these names of a public module, or all.

    `Class:a,b` has only these members. `-Name` leaves out what is described elsewhere.
    """
    module = importlib.import_module(module_name)
    lines = [f".. module:: {module_name}", ""]
    wanted = [each for each in names if each[0] != "-"]
    for each in wanted or [each for each in module.__all__ if f"-{each}" not in names]:
        name, _, members = each.partition(":")
        found = getattr(module, name)
        if not inspect.isclass(found):
            lines += [f".. auto{'function' if inspect.isroutine(found) else 'data'}:: {name}", ""]
            continue
        foreign = {base.__name__ for base in found.__mro__ if not _is_ours(base)}
        lines += [f".. autoclass:: {name}", f"   :members: {members}"]
        if issubclass(found, Exception):
            lines.append("   :show-inheritance:")
        elif not members:
            lines.append(f"   :inherited-members: {', '.join(sorted(foreign))}")
        lines.append("")
    yield "\n".join(["```{eval-rst}", *lines, "```"])


def _is_ours(kind: type) -> bool:
    return kind.__module__.partition(".")[0] in ("actors", "chaos", "cluster")


GENERATORS: dict[str, Callable[..., Iterator[str]]] = {
    each.__name__: each
    for each in (
        client_options,
        commands,
        counters,
        error_codes,
        example,
        fields,
        messages,
        metrics,
        node_options,
        python,
        redis_commands,
        routes,
        scenarios,
    )
}


def _fill(app: Sphinx, _page: str, source: list[str]) -> None:
    def generated(mark: re.Match[str]) -> str:
        app.env.note_reread()  # the code may change without the page
        name, *arguments = mark[1].split()
        return "\n\n".join(GENERATORS[name](*arguments))

    source[0] = MARK.sub(generated, source[0])


def _read_sections(_app: Sphinx, kind: str, *rest: Any) -> None:
    """Convert `Args:` and the like. Napoleon's hook would take a property's colon for a type."""
    if kind in ("class", "exception", "function", "method"):
        lines = rest[-1]
        lines[:] = napoleon.GoogleDocstring(lines, napoleon.Config(napoleon_use_ivar=True)).lines()


def _show_defaults(_app: Sphinx, _kind: str, _name: str, thing: Any, *rest: Any) -> Any:
    """Show the defaults of attrs classes, not the source that attrs has generated for them."""
    _, signature, returns = rest
    if signature and inspect.isclass(thing) and attrs.has(thing):
        known = attrs.fields_dict(thing)
        source = r"attr_dict\['(\w+)'\]\.default"
        return re.sub(source, lambda each: repr(known[each[1]].default), signature), returns
    return None


def setup(app: Sphinx) -> dict[str, bool]:
    """Register this extension."""
    app.connect("source-read", _fill)
    app.connect("autodoc-process-signature", _show_defaults)
    app.connect("autodoc-process-docstring", _read_sections)
    return {"parallel_read_safe": True}
