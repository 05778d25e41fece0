"""Describes public modules as Markdown, from their signatures and docstrings.

Annotations are taken from the source, since releases of Python print them differently.
"""

import ast
import enum
import functools
import importlib
import inspect
import pkgutil
import re
import sys
import textwrap
from collections import Counter
from collections.abc import Container, Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import attrs

from docs.site.internal_members import INTERNAL_MEMBERS
from docs.site.main_members import FAULTS, MAIN_CLASSES, MAIN_METHODS, MAIN_NAMES

ROOT = Path(__file__).parents[2]
FIELD = re.compile(r"^    (\*{0,2}[\w, ]+): (.*(?:\n {8}.*)*)", re.MULTILINE)
SECTION = re.compile(r"(Args|Attributes|Raises|Returns|Yields):\n(.*)", re.DOTALL)
SIGNATURE_WIDTH = 90
COMMON_USES = 3
"""A parameter or exception is described only once if this many methods share it."""
CREATED_BY_THE_RUNTIME = {
    "Context",
    "DeadLetters",
    "FakeRef",
    "FakeReply",
    "Ref",
    "Reply",
    "TimerHandle",
}
"""Classes of `actors` whose constructors are private."""
TYPED_MODULES = ("cluster.client", "cluster.core", "cluster.errors", "cluster.plugins")
"""The signatures of their methods show the types of parameters."""
SHARED_MIN = 2
"""A list of shared parameters is not worth having if it is shorter."""
DESCRIBED_UNDER = {"ThreadCluster": "chaos.world:World"}
"""For a class, another one on the same page that describes the methods which both inherit."""


def markdown(text: str) -> str:
    """Return a text on one line, with flags as code and no other markup."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [re.sub(r"([*<\[|_])", r"\\\1", each) for each in parts[::2]]
    parts[::2] = [re.sub(r"(?<![\w-])--[a-z][a-z-]*", r"`\g<0>`", each) for each in parts[::2]]
    return "`".join(parts)


def common(pairs: Iterable[tuple[str, str]], uses: int = COMMON_USES) -> dict[str, str]:
    """Return the most frequent text for each name, if it occurs at least `uses` times."""
    found: dict[str, str] = {}
    for (name, text), count in Counter(pairs).most_common():
        if count >= uses:
            found.setdefault(name, text)
    return dict(sorted(found.items()))


def documented(thing: Any) -> list[tuple[str, str]]:
    """Return the names and descriptions in docstring sections such as `Args:`."""
    return [(name, markdown(text)) for name, text in FIELD.findall(inspect.getdoc(thing) or "")]


@functools.cache
def _module_source(name: str) -> ast.Module:
    return ast.parse(inspect.getsource(sys.modules[name]))


def _source(thing: Any) -> Any:
    """Return the syntax tree of a module, class or function; None for generated code."""
    if inspect.ismodule(thing):
        return _module_source(thing.__name__)
    node = _module_source(thing.__module__)
    for name in thing.__qualname__.split("."):
        named = [each for each in getattr(node, "body", ()) if getattr(each, "name", "") == name]
        node = named[-1] if named else None
    return node


def _assigned(node: ast.stmt) -> str:
    if isinstance(node, ast.Assign):
        return ast.unparse(node.targets[0])
    return ast.unparse(node.target) if isinstance(node, ast.AnnAssign) else ""


def notes_of(owner: Any) -> dict[str, str]:
    """Return the docstrings of the attributes of a class or module."""
    body = list(_source(owner).body)
    body += [line for each in body if getattr(each, "name", "") == "__init__" for line in each.body]
    return {
        _assigned(node).removeprefix("self."): inspect.cleandoc(note.value.value)
        for node, note in pairwise(body)
        if _assigned(node) and isinstance(note, ast.Expr) and isinstance(note.value, ast.Constant)
    }


def _our_classes(kind: type) -> list[type]:
    return [each for each in kind.__mro__ if _is_ours(each.__module__)]


def _is_ours(module: str) -> bool:
    return module.partition(".")[0] in ("actors", "chaos", "cluster")


def _value(value: Any) -> str:
    if isinstance(value, enum.Enum) and value is not attrs.NOTHING:
        return f"{type(value).__name__}.{value.name}"
    if inspect.isclass(value) or inspect.isroutine(value):
        return value.__name__
    if isinstance(value, frozenset) and value:
        return "{" + ", ".join(sorted(map(_value, value))) + "}"
    text = repr(value).replace(repr(sys.executable), "sys.executable")
    return "..." if value is attrs.NOTHING or "<" in text else text


def _annotations(thing: Any) -> dict[str, str]:
    found = {}
    if inspect.isclass(thing):
        for base in reversed(_our_classes(thing)):
            for each in _source(base).body:
                if isinstance(each, ast.AnnAssign):
                    found[_assigned(each)] = each.annotation
    function = inspect.unwrap(thing.__init__ if inspect.isclass(thing) else thing)
    if inspect.isfunction(function) and (node := _source(function)):
        found |= {a.arg: a.annotation for a in ast.walk(node.args) if isinstance(a, ast.arg)}
        found["return"] = None if inspect.isclass(thing) else node.returns
    return {name: ast.unparse(each).strip("'") for name, each in found.items() if each}


def _parameter_types(thing: Any) -> dict[str, str]:
    """Return the annotations of parameters, except those that the default makes obvious."""
    types = _annotations(thing)
    return {
        name: types[name]
        for name, each in inspect.signature(thing).parameters.items()
        if name in types and types[name] != type(each.default).__name__
    }


def _signature_parts(
    name: str, thing: Any, known: Container[tuple[str, str]]
) -> tuple[str, list[str], str]:
    """Return the name, the parameters and the result. Types that are `known` are left out."""
    types, parts = dict(each for each in _parameter_types(thing).items() if each not in known), []
    for each in inspect.signature(thing).parameters.values():
        if each.kind is each.KEYWORD_ONLY and not any(part[0] == "*" for part in parts):
            parts.append("*")
        if each.name not in ("self", "cls"):
            text = {each.VAR_POSITIONAL: "*", each.VAR_KEYWORD: "**"}.get(each.kind, "") + each.name
            text += f": {types[each.name]}" if each.name in types else ""
            if each.default is not each.empty:
                text += (" = " if each.name in types else "=") + _value(each.default)
            parts.append(text)
    head = "async " * inspect.iscoroutinefunction(thing) + name
    returned = _annotations(thing).get("return", "None")
    result = "" if returned == "None" else f" -> {returned}"
    if hasattr(thing, "__wrapped__"):  # by contextlib
        result = re.sub(r"(Iterator|Generator)\[", "ContextManager[", result, count=1)
    return head, parts, result


def _signature(name: str, thing: Any, known: Container[tuple[str, str]] = ()) -> str:
    head, parts, result = _signature_parts(name, thing, known)
    text = f"{head}({', '.join(parts)}){result}"
    if len(text) > SIGNATURE_WIDTH:
        text = "\n".join([f"{head}(", *(f"    {each}," for each in parts), f"){result}"])
    return f"```python\n{text}\n```"


def _section(title: str, body: str, known: Container[tuple[str, str]]) -> Iterator[str]:
    """Describe the entries that are not `known`. Known exceptions are still named."""
    entries = [(name, markdown(text)) for name, text in FIELD.findall(body)]
    items = [f"* `{name}`: {text}" for name, text in entries if (name, text) not in known]
    named = ", ".join(f"`{name}`" for name, text in entries if (name, text) in known)
    if title == "Raises" and named:
        yield f"Raises {named}" + (" and:" if items else ".")
    elif items:
        yield f"{title.replace('Args', 'Arguments')}:"
    yield from items


def _paragraphs(docstring: str | None, known: Container[tuple[str, str]] = ()) -> Iterator[str]:
    for each in filter(None, (docstring or "").split("\n\n")):
        section = SECTION.fullmatch(each)
        if section and section[1] in ("Args", "Attributes", "Raises") and FIELD.match(section[2]):
            yield from _section(section[1], section[2], known)
        elif each.startswith(("    ", ">>>")):
            yield f"```\n{textwrap.dedent(each)}\n```"
        elif each.startswith("* "):
            yield from (f"* {markdown(item)}" for item in each[2:].split("\n* "))
        else:
            yield re.sub("::$", ":", markdown(each))


def _internal_members(kind: type) -> set[str]:
    bases = (name for name in INTERNAL_MEMBERS if pkgutil.resolve_name(name) in kind.__mro__)
    return {member for name in bases for member in INTERNAL_MEMBERS[name]}


def _has_own_init(kind: type) -> bool:
    return hasattr(kind, "_fields") or _is_ours(getattr(kind.__init__, "__module__", ""))


def _class(name: str, kind: type, only: list[str], *, has_init: bool) -> Iterator[str]:
    if issubclass(kind, BaseException):
        yield f"Extends {_base_names(kind)}."
    elif has_init and _has_own_init(kind):
        yield _signature(name, kind)
    yield from _paragraphs(inspect.cleandoc(kind.__doc__ or ""))
    if has_init and (init := vars(kind).get("__init__")) and _source(init):
        yield from _paragraphs(inspect.cleandoc(init.__doc__ or ""))
    notes, methods = _members(kind, only)
    for member, note in notes.items():
        yield f"* `{name}.{member}`: {markdown(note)}".removesuffix(": ")
    if name in DESCRIBED_UNDER:
        other = pkgutil.resolve_name(DESCRIBED_UNDER[name])
        shared = [each for each in methods if getattr(other, each, None) is methods[each]]
        link = f"[`{other.__name__}`](#{other.__name__.lower()})"
        yield f"These methods are the same as those of {link}: {_code_list(shared)}."
        methods = {each: methods[each] for each in methods if each not in shared}
    main = {each: methods.pop(each) for each in MAIN_METHODS.get(name, [*methods])}
    yield from _methods(name, main, is_typed=kind.__module__.startswith(TYPED_MODULES))
    yield from _other_methods(name, methods)


def _base_names(kind: type) -> str:
    return " and ".join(f"`{each.__name__}`" for each in kind.__bases__)


def _code_list(texts: Iterable[str]) -> str:
    return ", ".join(f"`{each}`" for each in texts)


def _members(kind: type, only: list[str]) -> tuple[dict[str, str], dict[str, Any]]:
    """Return the attributes' docstrings and the methods, except those in the class's docstring."""
    hidden = _internal_members(kind) | dict(documented(kind)).keys()

    def is_shown(member: str) -> bool:
        return member in only if only else member[0] != "_" and member not in hidden

    notes = dict.fromkeys(getattr(kind, "__members__", ()), "")
    members: dict[str, Any] = {}
    for base in [kind] if issubclass(kind, BaseException) else reversed(_our_classes(kind)):
        notes |= notes_of(base)
        members |= vars(base)
    for member, found in members.items():
        if isinstance(found, property | functools.cached_property):
            notes[member] = inspect.getdoc(found) or ""
    methods = {}
    for member in sorted(filter(is_shown, members.keys() - notes.keys())):
        found = getattr(kind, member)
        if inspect.isfunction(found := getattr(found, "__func__", found)):
            methods[member] = found
    return {member: notes[member] for member in filter(is_shown, notes)}, methods


def _methods(owner: str, methods: dict[str, Any], *, is_typed: bool) -> Iterator[str]:
    typed = methods.values() if is_typed else ()
    types = common(pair for each in typed for pair in _parameter_types(each).items())
    texts = common(pair for each in methods.values() for pair in documented(each))
    if len(types | texts) < SHARED_MIN:
        types, texts = {}, {}
    else:
        yield "Unless a method says otherwise:"
    for name in types | texts:
        term = f"`{name}: {types[name]}`" if name in types else f"`{name}`"
        yield f"* {term}: {texts[name]}" if name in texts else f"* {term}"
    if owner in MAIN_CLASSES:
        for name, method in methods.items():
            yield from (f"#### `{owner}.{name}`", _signature(name, method, types.items()))
            yield from _paragraphs(inspect.getdoc(method), texts.items())
        return
    if methods:
        yield "Methods:"
    for name, method in methods.items():
        omitted = types if is_typed else _parameter_types(method)
        yield _list_item(f"{owner}.{name}", method, omitted.items(), texts.items())


def _untyped_signature(name: str, thing: Any) -> str:
    head, parts, _ = _signature_parts(name, thing, _parameter_types(thing).items())
    return f"{head}({', '.join(parts)})"


def _other_methods(owner: str, methods: dict[str, Any]) -> Iterator[str]:
    """Describe rarely used methods by the first line of their docstrings."""
    faults = {name: methods.pop(name) for name in FAULTS.get(owner, ())}
    if faults:
        yield "[Faults](../chaos/faults.md) describes these:"
        yield from (f"* `{_untyped_signature(f'{owner}.{name}', faults[name])}`" for name in faults)
    if methods:
        yield "Other methods, whose details `help()` shows:"
    for name, method in methods.items():
        summary = inspect.getdoc(method).partition("\n\n")[0]
        yield f"* `{_untyped_signature(f'{owner}.{name}', method)}`: {markdown(summary)}"


def _list_item(
    name: str, method: Any, types: Container[tuple[str, str]], texts: Container[tuple[str, str]]
) -> str:
    """Describe a method in one item of a list, with its arguments and errors below it."""
    head, parts, result = _signature_parts(name, method, types)
    sentences, details = [], []
    for each in filter(None, (inspect.getdoc(method) or "").split("\n\n")):
        section = SECTION.fullmatch(each)
        if not section or section[1] not in ("Args", "Raises"):
            sentences.append(markdown(each))
            continue
        verb = "Raises " * (section[1] == "Raises")
        for field, text in FIELD.findall(section[2]):
            if (field, markdown(text)) not in texts:
                details.append(f"{verb}`{field}`: {markdown(text)}")
            elif verb:
                details.append(f"Raises `{field}`.")
    return "\n  * ".join(
        [f"* `{head}({', '.join(parts)}){result}`: {' '.join(sentences)}", *details]
    )


def _constant(name: str, value: Any) -> Iterator[str]:
    """Describe a constant or a type alias, as the module does that defines it."""
    for module in (each for key, each in sorted(sys.modules.items()) if _is_ours(key)):
        if vars(module).get(name) is value:
            for node in _source(module).body:
                if _assigned(node) == name:
                    is_plain = isinstance(value, float | int | str | tuple)
                    yield f"`{_value(value) if is_plain else ast.unparse(node.value)}`"
                    yield from _paragraphs(notes_of(module).get(name))
                    return
    raise LookupError(f"no module defines {name}")


def _one_line(name: str, thing: Any, *, has_init: bool) -> str:
    """Describe a rarely used name by its summary and its members' names, and link to its source."""
    if not inspect.isclass(thing) and not inspect.isroutine(thing):
        return f"* `{name}`: {' '.join(_constant(name, thing))}"
    title, base, members = name, "", []
    summary = SECTION.sub("", inspect.cleandoc(thing.__doc__))
    if inspect.isroutine(thing):
        title = _untyped_signature(name, thing)
    else:
        notes, methods = _members(thing, [])
        attributes = (name for name, _ in documented(thing) if name.islower())
        members = [*attributes, *notes, *(f"{each}()" for each in methods)]
        if issubclass(thing, BaseException):
            base = f" ({_base_names(thing)})"
        elif has_init and _has_own_init(thing):
            title = _untyped_signature(name, thing)
            members = [each for each in members if each not in inspect.signature(thing).parameters]
    path = Path(inspect.getfile(inspect.unwrap(thing))).relative_to(ROOT).as_posix()
    line = f"* [`{title}`](../../{path}){base}: {markdown(summary)}"
    return f"{line} Members: {_code_list(members)}." if members else line


def variant(name: str, original_name: str) -> Iterator[str]:
    """Describe a function, without the details that it shares with another one."""
    function, original = map(pkgutil.resolve_name, (name, original_name))
    yield f"### `{function.__name__}`"
    yield _signature(function.__name__, function, _parameter_types(original).items())
    yield from _paragraphs(inspect.getdoc(function), documented(original))


def python(module_name: str, *names: str) -> Iterator[str]:
    """Describe these names of a public module, or all.

    `Class:a,b` has only these members. `-Name` leaves out what is described elsewhere.
    `--no-init` omits constructors, for classes that users do not instantiate themselves.
    """
    module = importlib.import_module(module_name)
    wanted = [re.split("[:,]", each) for each in names if each[0] != "-"]
    wanted = wanted or [[each] for each in module.__all__ if f"-{each}" not in names]
    members = {name: only for name, *only in wanted}

    def has_init(name: str) -> bool:
        return "--no-init" not in names and name not in CREATED_BY_THE_RUNTIME

    for name in MAIN_NAMES.get(module_name, [*members]):
        found, only = getattr(module, name), members.pop(name)
        yield f"### `{name}`"
        if inspect.isclass(found):
            yield from _class(name, found, only, has_init=has_init(name))
        elif inspect.isroutine(found):
            yield from (_signature(name, found), *_paragraphs(inspect.getdoc(found)))
        else:
            yield from _constant(name, found)
    if members and MAIN_NAMES[module_name]:
        yield f"### Other names in `{module_name}`"
    for name in members:
        yield _one_line(name, getattr(module, name), has_init=has_init(name))
