"""Finds the mutable objects that two actors of a running node can both reach.

The walk begins at each behaviour and at the variables of its tasks. It follows attributes, slots,
containers, closures and bound methods. It ends at the runtimes (`actors`, trio's scheduler), at
classes and at modules, so it does not see global variables.

The walk misses objects that an actor receives in a message but does not keep, so `Mail` also
inspects each message.
"""

import enum
import functools
import gc
import inspect
import re
import types
from collections import deque
from pathlib import PurePath

import attrs
import trio

from actors import Ref
from actors._messaging.ref import Recipient
from actors.introspection import actors

LEAVES = (
    *(types.NoneType, int, float, str, bytes, range, enum.Enum, re.Pattern, PurePath),
    *(type, types.ModuleType, types.CodeType, types.WrapperDescriptorType),
)
RUNTIME = trio.lowlevel.Task, trio.Nursery, trio.lowlevel.TrioToken
CALLABLES = (
    *(functools.partial, types.FunctionType, types.MethodType),
    *(types.BuiltinFunctionType, types.MethodWrapperType),
)
FIXED = (tuple, frozenset, *CALLABLES)


def attributes(thing):
    """Return the attributes of an object, whether it keeps them in a dict or in slots."""
    found = dict(getattr(thing, "__dict__", {}))
    for kind in type(thing).__mro__:
        for name, slot in vars(kind).items() if "__slots__" in vars(kind) else ():
            if isinstance(slot, types.MemberDescriptorType) and hasattr(thing, name):
                found[name] = getattr(thing, name)
    return found


def is_ours(thing):
    return type(thing).__module__.startswith(("cluster.", "chaos.", "tests."))


def parts(thing):
    """Return the objects that `thing` refers to, each with a label for that reference."""
    if isinstance(thing, types.FunctionType):
        cells = zip(thing.__code__.co_freevars, thing.__closure__ or (), strict=True)
        closed = [(f"<{name}>", each) for name, cell in cells for each in gc.get_referents(cell)]
        defaults = [*(thing.__defaults__ or ()), *(thing.__kwdefaults__ or {}).values()]
        return closed + [("<default>", each) for each in defaults]
    if isinstance(thing, functools.partial):
        return [("<partial>", each) for each in (thing.func, *thing.args, *thing.keywords.values())]
    if is_ours(thing) and not isinstance(thing, (dict, list, tuple, set, deque)):
        return [(f".{name}", each) for name, each in attributes(thing).items()]
    step = f"<{thing.__name__}>" if isinstance(thing, types.MethodType) else "[]"
    return [(step, each) for each in gc.get_referents(thing)]


@functools.cache
def final_names(kind):
    return set(re.findall(r"self\.(\w+): Final", inspect.getsource(kind)))


def is_mutable(thing):
    """Whether an object itself can change.

    An instance of one of our classes cannot change if it is frozen or all its attributes are
    `Final`.
    """
    kind = type(thing)
    if isinstance(thing, FIXED) or kind is object or kind.__setattr__ is Sharing.__setattr__:
        return False
    if not is_ours(thing) or isinstance(thing, (dict, list, set, deque)):
        return True
    return not final_names(kind).issuperset(attributes(thing))


@attrs.frozen
class Sharing:
    """A mutable object, and the reference path to it from each actor."""

    thing: object = attrs.field(repr=lambda thing: type(thing).__qualname__)
    ways: dict


def variables(task):
    """Yield the local variables of a task and its descendants, excluding child actors."""
    for frame, _ in task.iter_await_frames():
        if frame.f_globals["__name__"].startswith(("cluster.", "tests.")):
            for name, each in frame.f_locals.items():
                yield f"{frame.f_code.co_name}():{name}", each
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            if not child.name.endswith("/*"):  # the supervisor of an actor's children
                yield from variables(child)


def walk(roots, is_end, unopened=()):
    """Find the objects that are reachable from `roots`.

    The result maps each object's id to the object, a shortest path to it, and the id of the
    previous object on that path.
    """
    found, waiting = {}, deque((way, thing, None) for way, thing in roots)
    while waiting:
        way, thing, holder = waiting.popleft()
        is_runtime = isinstance(thing, RUNTIME) or type(thing).__module__.startswith(
            ("actors.", "trio._core.")
        )
        if id(thing) in found or is_runtime or isinstance(thing, LEAVES) or is_end(thing):
            continue
        found[id(thing)] = thing, way, holder
        if not isinstance(thing, (trio.CancelScope, unopened)):  # a scope holds only trio internals
            waiting.extend((way + step, each, id(thing)) for step, each in parts(thing))
    return found


def reached_by_actors(node, is_allowed):
    """Map each actor's name to its `walk`, skipping objects where `is_allowed(name, object)`."""
    reached = {}
    for actor in actors(node.system.introspect()):
        running, name = node.system.cell(actor.path).current, actor.path.rpartition("/")[2]
        roots = [("self", running._behaviour), *variables(running._nursery.parent_task)]
        reached[name] = walk(roots, functools.partial(is_allowed, name))
    return reached


def shared(node, is_allowed):
    """Return the outermost objects that are mutable and shared."""
    reached = reached_by_actors(node, is_allowed)
    ways = {}
    for name, things in reached.items():
        for key, (thing, way, _) in things.items():
            ways.setdefault(key, Sharing(thing, {})).ways[name] = way
    found = {key: each for key, each in ways.items() if len(each.ways) > 1}
    found = {key: each for key, each in found.items() if is_mutable(each.thing)}

    def is_outermost(name, key):
        while (key := reached[name][key][2]) is not None:
            if key in found:
                return False
        return True

    return [
        each for key, each in found.items() if any(is_outermost(name, key) for name in each.ways)
    ]


class Mail:
    """Inspects every message to an actor of one node when it is sent.

    Attributes:
        kinds: the class names of all messages seen.
        callbacks: the paths to callables in those messages, such as `ClientBatch.on_taken`.
    """

    def __init__(self, monkeypatch, node_id, is_allowed):
        self._prefix = f"/{node_id}/"
        self._is_allowed = is_allowed
        self._mutable = {}
        self._parts_when_sent = {}
        self.kinds = set()
        self.callbacks = set()
        for kind, name in (Recipient, "post"), (Recipient, "post_control"), (Ref, "hand_over"):
            monkeypatch.setattr(kind, name, self._watching(getattr(kind, name)))

    def _watching(self, send):
        def watched(receiver, message, *arguments, **options):
            if receiver.path.startswith(self._prefix):
                self._look_into(message, receiver.path.rpartition("/")[2])
            return send(receiver, message, *arguments, **options)

        return watched

    def _look_into(self, message, receiver):
        kind = type(message).__name__
        self.kinds.add(kind)
        found = walk([(kind, message)], functools.partial(self._is_allowed, receiver), CALLABLES)
        for key, (thing, way, _) in found.items():
            if callable(thing):
                self.callbacks.add(way)
            elif is_mutable(thing):
                self._mutable.setdefault(key, Sharing(thing, {})).ways[receiver] = way
                self._parts_when_sent.setdefault(key, parts(thing))

    def kept_by_senders(self, node):
        """Return the paths to mutable message parts that actors other than the receivers can reach.

        A path starts with "changed" if the part was modified after it was sent.
        """
        kept = set()
        for name, things in reached_by_actors(node, self._is_allowed).items():
            for key in things.keys() & self._mutable.keys():
                sent = self._mutable[key]
                if name not in sent.ways:
                    mark = "" if parts(sent.thing) == self._parts_when_sent[key] else "changed "
                    kept.update(mark + way for way in sent.ways.values())
        return kept
