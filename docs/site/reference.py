"""Writes the reference into the pages of the manual: `python -m docs.site.reference`.

The output of the function NAME in `GENERATORS` follows each `<!-- generated: NAME ARGUMENT ... -->`
line. It is committed so that the manual is complete when read on a code host.
"""

import inspect
import pkgutil
import re
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import attrs
import trio
import trustme

from chaos.runner.catalogue import built_in
from cluster.cli.main import MODULES, declared_commands
from cluster.cli.shell import ClientOptions
from cluster.client import connect
from cluster.config import Config
from cluster.core.messages.operations import FailureCode
from cluster.launch import launch_cluster
from cluster.management.http.endpoints import ENDPOINTS
from cluster.parsing.option_table import Option, groups_of, options_of
from cluster.redis.core.commands.table import COMMANDS
from cluster.wire.client_messages import CLIENT_MESSAGES
from cluster.wire.messages import NODE_MESSAGES
from docs.site.python_api import FIELD, common, markdown, notes_of, python, variant

DOCS = Path(__file__).parents[1]
END = "<!-- end of generated text -->"
MARK = re.compile(
    rf"^(<!-- generated: (.+) -->)\n(?:(?s:(?!<!-- generated).)*?{END}\n)?", re.MULTILINE
)
PATIENCE_S = 300
REDIS_GROUPS = {
    "generic": "Keys",
    "hyperloglog": "HyperLogLog",
    "pubsub": "Channels",
    "sorted-set": "Sorted set",
}
"""Titles of groups, where they differ from the name."""
REDIS_GROUPS_EXPLAINED = {"server", "scripting", "connection"}
"""The groups whose commands differ enough from those of Redis to need their summaries."""
REDIS_OPTION = re.compile(r"[A-Z][A-Z-]*(?: ON\b)?|(?<=\[)count\b")
PROTOCOL_METRICS = re.compile(
    r"hypercache_dist_(call_reports|copies|follower|frame|gossip|heartbeat|member_recent|membership"
    r"|local_health|probe|refutations|suspicions|introductions|rings_refused|popular_keys|markers"
    r"|expired_purged|registers|second_rounds|hint_partitions|stray|step|resp_resent"
    r"|repair_(?!gap|divergent)|transfer_(?!left)"
    r"|ordered_(large|memory|record|relayed|repeats|rounds|slices))"
)
"""Metrics for debugging the protocols, which the reference only names."""
COUNTED = (
    "cluster.core.replicator.common.counters:Counters",
    "cluster.core.replicator.requests.coordinator:Coordinator.gauges",
    "cluster.core.replicator.requests.replica:ReplicaCounters",
    "cluster.core.replicator.digest_responder:ResponderCounters",
    "cluster.core.replicator.purging.tombstone_gc:TombstoneGcCounters",
    "cluster.core.replicator.recovery.counters:RecoveryCounters",
    "cluster.services.replicator.digest_answers:DigestAnswers.statistics",
    "cluster.services.replicator.record_queries:RecordQueries.statistics",
)
"""Their docstrings describe the counters of the replicator."""


def _sentence(text: str) -> str:
    return markdown(text[0].upper() + text[1:]) + "."


def _option(each: Option) -> str:
    term = f"`{f'{each.flag} {each.metavar}'.strip()}`"
    default = f"`{each.default}`" if each.default else markdown(each.unset)
    return f"* {term}: {_sentence(each.help)}" + ("" if each.switch else f" Default: {default}.")


def node_options() -> Iterator[str]:
    """Describe the options of a node, by topic."""
    for title, topic in groups_of(Config).items():
        notes = notes_of(topic)
        yield f"## {title}"
        for each in options_of(topic):
            note = notes.get(each.field, "")
            yield f"{_option(each)} {markdown(note)}".rstrip()


def client_options() -> Iterator[str]:
    """Describe the options that the commands for a cluster share."""
    return map(_option, options_of(ClientOptions))


def commands() -> Iterator[str]:
    """Describe each command of `hypercache`, and name its arguments."""
    for command in declared_commands(MODULES).values():
        usage = f"hypercache {command.name}"
        for (name, *_), details in command.arguments:
            word, nargs = details.get("metavar", ""), details.get("nargs")
            if name.startswith("-"):
                word = f"{name} {word or '|'.join(details.get('choices', ()))}".strip()
                nargs = None if details.get("required") else "?"
            usage += " " + {"?": "[{}]", "+": "{} ...", "*": "[{} ...]"}.get(nargs, "{}").format(
                word
            )
        yield from (f"## {command.name}", f"`{usage}`", _sentence(command.text))


def redis_commands() -> Iterator[str]:
    """List the Redis commands that nodes serve, by group, with their options."""
    for group in dict.fromkeys(each.group for each in COMMANDS.values()):
        is_explained, names, items = group in REDIS_GROUPS_EXPLAINED, [], []
        for each in (each for each in COMMANDS.values() if each.group == group):
            name = f"`{each.name.upper()}`" + "†" * each.needs_order
            options = dict.fromkeys(REDIS_OPTION.findall(" ".join(each.syntax)))
            usage = f"* {name} (`{'`, `'.join(options)}`)" if options else f"* {name}"
            if is_explained:
                items.append(f"{usage}: {_sentence(each.summary)}")
            elif options:
                items.append(usage)
            else:
                names.append(name)
        yield f"### {REDIS_GROUPS.get(group, group.capitalize())}"
        if names:
            yield ", ".join(names) + (", and:" if items else ".")
        yield from items


async def _metric_families(folder: Path) -> dict[str, Any]:
    """Ask a node that has every part with metrics; each part registers them when it starts."""
    authority, pem = trustme.CA(), folder / "node.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    authority.cert_pem.write_to_path(folder / "ca.pem")
    options = [
        *(f"--tls-cert={pem}", f"--tls-ca={folder}/ca.pem", "--tls-mode=prefer", "--watch-steps"),
        *(f"--data-dir={folder}/data", f"--trace={folder}/trace", "--resp=127.0.0.1:0"),
        f"--seed-source=docs.examples.plugins.folder_seeds:FolderSeeds,folder={folder}/seeds",
    ]
    async with (
        launch_cluster(1, options=options, ready_timeout_s=PATIENCE_S) as nodes,
        connect(*nodes.addresses, timeout=PATIENCE_S) as cache,
    ):
        return (await cache.control("stats"))["metrics"]


def metrics() -> Iterator[str]:
    """Describe the metrics for operators, and name the others."""
    with tempfile.TemporaryDirectory() as folder:
        families = trio.run(_metric_families, Path(folder))
    others = []
    for name, family in sorted(families.items()):
        implied = "counter" if name.endswith("_total") else "gauge"
        notes = [family["kind"]] if family["kind"] != implied else []
        if labels := family["label_names"]:
            notes.append(f"by `{'`, `'.join(labels)}`")
        term = f"`{name}` ({', '.join(notes)})" if notes else f"`{name}`"
        if PROTOCOL_METRICS.match(name):
            others.append(term)
        else:
            yield f"* {term}: {markdown(family['help'])}"
    yield "These metrics help to debug protocols. Their `HELP` lines at `/metrics` explain them:"
    yield ",\n".join(others) + "."


def _fields(thing: Any) -> list[tuple[str, str]]:
    """Return the names and texts of a docstring's section, such as `Attributes:`."""
    return FIELD.findall(inspect.getdoc(thing) or "")


def fields(name: str) -> Iterator[str]:
    """Describe the names that the docstring of `module:Name` lists."""
    for field, text in _fields(pkgutil.resolve_name(name)):
        yield f"* `{field}`: {_sentence(text.removesuffix('.'))}"


def counters() -> Iterator[str]:
    """Name the counters of the replicator, under links to the modules that describe them."""
    for name in COUNTED:
        path = Path(name.partition(":")[0].replace(".", "/") + ".py")
        names = sorted(f"`{field}`" for field, _ in _fields(pkgutil.resolve_name(name)))
        yield f"* [{'/'.join(path.parts[-2:])}](../../{path}): {', '.join(names)}"


def _source_path(kind: type) -> Path:
    return Path(kind.__module__.replace(".", "/") + ".py")


def client_messages() -> Iterator[str]:
    """Summarise the messages that clients know, with links to their full descriptions."""
    for tag, kind in sorted(CLIENT_MESSAGES.items()):
        text = re.split(r"(?<=\.)\s", inspect.getdoc(kind))[0]
        order = ", ".join(each.name for each in attrs.fields(kind))
        yield f"* {tag} [`{kind.__name__}({order})`](../../{_source_path(kind)}): {markdown(text)}"


def node_messages() -> Iterator[str]:
    """Name the other messages, under links to the modules that describe them."""
    by_path = defaultdict(list)
    for tag, kind in sorted(NODE_MESSAGES.items()):
        by_path[_source_path(kind)].append(f"{tag} `{kind.__name__}`")
    for path, names in by_path.items():
        yield f"* [{'/'.join(path.parts[-2:])}](../../{path}): {', '.join(names)}"


def error_codes() -> Iterator[str]:
    """Describe the codes with which nodes refuse requests."""
    notes = notes_of(FailureCode)
    for each in FailureCode:
        note = notes[each.name]
        yield f"* {each.value} `{each.name}`: {markdown(note)}"


def routes_for_data() -> Iterator[str]:
    """Describe the HTTP endpoints for data, with their arguments."""
    endpoints = [
        (each, [(one.name, markdown(one.help)) for one in (*each.parameters, *(each.body or ()))])
        for each in ENDPOINTS
        if each.is_data
    ]
    shared = common((pair for _, arguments in endpoints for pair in arguments), uses=2)
    for each, arguments in endpoints:
        names = ", ".join(f"`{name}`" for name, text in arguments if shared.get(name) == text)
        notes = [f"`{name}`: {text}" for name, text in arguments if shared.get(name) != text]
        head = f"* `{each.method} {each.path}`: {markdown(each.summary)}"
        yield "\n  * ".join(filter(None, [head, *notes, names]))
    yield "The arguments listed without a description are:"
    yield from (f"* `{name}`: {text}" for name, text in shared.items())


def routes_for_control() -> Iterator[str]:
    """Describe the other HTTP endpoints, and name their arguments."""
    for each in (each for each in ENDPOINTS if not each.is_data):
        topic = f" (topic `{each.topic}`)" if each.topic else ""
        names = ", ".join(f"`{one.name}`" for one in (*each.parameters, *(each.body or ())))
        takes = f" Arguments: {names}." if names else ""
        yield f"* `{each.method} {each.path}`{topic}: {markdown(each.summary)}{takes}"


def scenarios() -> Iterator[str]:
    """List the built-in scenarios, each with a link to its source."""
    links = (f"[`{name}`](../../chaos/scenarios/{path.name})" for name, path in built_in().items())
    yield ",\n".join(links) + "."


def example(name: str) -> Iterator[str]:
    """Show a program of docs/examples."""
    yield f"```python\n{(DOCS / 'examples' / name).read_text()}```"


GENERATORS: dict[str, Callable[..., Iterator[str]]] = {
    each.__name__: each
    for each in (
        client_messages,
        client_options,
        commands,
        counters,
        error_codes,
        example,
        fields,
        metrics,
        node_messages,
        node_options,
        python,
        redis_commands,
        routes_for_control,
        routes_for_data,
        scenarios,
        variant,
    )
}


def _generated(mark: re.Match[str]) -> str:
    name, *arguments = mark[2].split()
    text = "\n\n".join(GENERATORS[name](*arguments))
    text = re.sub(r"^( *\* .*\n)\n(?=\* )", r"\1", text, flags=re.MULTILINE)  # compact lists
    return f"{mark[1]}\n\n{text}\n\n{END}\n"


def stale_pages() -> dict[Path, str]:
    """Return the pages that differ from the code, each with its right text."""
    texts = {path: path.read_text(encoding="utf-8") for path in sorted(DOCS.rglob("*.md"))}
    return {path: new for path, old in texts.items() if (new := MARK.sub(_generated, old)) != old}


if __name__ == "__main__":
    for page, fresh in stale_pages().items():
        page.write_text(fresh, encoding="utf-8")
