"""Finds names in JavaScript that are declared twice or not at all, without running it.

Browsers accept a second function of the same name in a script, and report an unknown name only
when its line runs.
"""

from collections import defaultdict

import tree_sitter_javascript
from tree_sitter import Language, Parser

OF_BROWSERS = frozenset(
    """
    AbortSignal Array Boolean Date Error Infinity IntersectionObserver Intl JSON Map Math Number
    Object Promise ResizeObserver Set String TextDecoder TextEncoder URLSearchParams Uint8Array
    WeakMap atob btoa clearTimeout decodeURIComponent document encodeURIComponent fetch location
    navigator performance reportError requestAnimationFrame sessionStorage setTimeout window
    """.split()  # noqa: SIM905 - a list would take a line for each
)
"""The global names that our pages use. Those such as `name` and `event` stay out on purpose."""

NAMED = {"function_declaration", "generator_function_declaration", "class_declaration"}
SELF_NAMED = {"function_expression", "generator_function", "class"}
SCOPES = {
    *NAMED,
    *SELF_NAMED,
    *("program", "statement_block", "switch_body", "catch_clause"),
    *("arrow_function", "method_definition", "for_statement", "for_in_statement"),
}
BOUND_PART = {
    "assignment_pattern": "left",
    "object_assignment_pattern": "left",
    "pair_pattern": "value",
}
NAMES = {"identifier", "shorthand_property_identifier", "shorthand_property_identifier_pattern"}


def faults_in(scripts):
    """Return the faults of scripts, which are given by file name and may import from each other."""
    parser = Parser(Language(tree_sitter_javascript.language()))
    roots = {name: parser.parse(text.encode()).root_node for name, text in scripts.items()}
    exports = {f"./{name}": set(_exported(root)) for name, root in roots.items()}
    return [
        f"{name}:{node.start_point[0] + 1}: {_text(node):.40} {fault}"
        for name, root in roots.items()
        for node, fault in _faults(root, exports)
    ]


def _faults(root, exports):
    nodes = list(_below(root))
    declared = defaultdict(set)
    for node in nodes:
        for scope, name in _declarations(node):
            if _text(name) in declared[scope]:
                yield name, "is declared twice"
            declared[scope].add(_text(name))
    for node in nodes:
        if node.is_error or node.is_missing:
            yield node, "is no JavaScript"
        elif node.type == "import_specifier":
            source = node.parent.parent.parent.child_by_field_name("source")
            if _text(node.children[0]) not in exports.get(_text(source)[1:-1], ()):
                yield node.children[0], "is not exported"
        elif node.type in NAMES and node.parent.type != "import_specifier":
            known = [OF_BROWSERS, *(declared[scope] for scope in _scopes_around(node))]
            if not any(_text(node) in names for names in known):
                yield node, "is unknown"


def _declarations(node):
    """Yield the scope and the name of all that a node declares."""
    part = node.child_by_field_name
    outer = []
    inner = [part("parameters"), part("parameter")]
    if node.type in NAMED or node.type == "variable_declarator":
        outer.append(part("name"))
    elif node.type in {"import_specifier", "namespace_import"}:
        outer.append(node.children[-1])
    elif node.type in SELF_NAMED:
        inner.append(part("name"))
    elif node.type == "for_in_statement" and part("kind"):
        inner.append(part("left"))
    for name in _bound(outer):
        yield next(_scopes_around(node)), name
    for name in _bound(inner):
        yield node, name


def _bound(patterns):
    """Yield the names that patterns bind, without those in their default values."""
    for pattern in filter(None, patterns):
        if pattern.type in NAMES:
            yield pattern
        elif pattern.type in BOUND_PART:
            yield from _bound([pattern.child_by_field_name(BOUND_PART[pattern.type])])
        else:
            yield from _bound(pattern.named_children)


def _exported(root):
    for statement in root.children:
        for node in _below(statement) if statement.type == "export_statement" else ():
            if node.type == "export_specifier":
                yield _text(node.children[-1])
            yield from (_text(name) for scope, name in _declarations(node) if scope == root)


def _below(node):
    yield node
    for child in node.children:
        yield from _below(child)


def _scopes_around(node):
    while node := node.parent:
        if node.type in SCOPES:
            yield node


def _text(node):
    return node.text.decode()
