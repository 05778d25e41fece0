"""Decides how the results of one cached function are stored, and which stored ones it may use.

A plain result is stored as `set` would store it, so it does not say which release of the function
has made it. It is used only if it fits the return annotation: an earlier release may have returned
a dict in place of a model, or one that lacks a key.

Any other result is stored as a tree, with the fingerprints of the annotation and of its classes. A
process builds only objects of classes that it knows for this function: those that the annotation
leads to, and those that the function has returned in this process. A result with any other class,
with another shape of one, or with another annotation is computed again. A class that is made at run
time has no name that identifies it, so it is known only from the annotation. A class is no
longer known once its name is bound to another one, as when the cell of a notebook runs again.

Any thread may call this module. A race can only cost a further call of the function.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Final

from cluster.client._interruption import is_of_signal_handler
from cluster.client.adapters.names import holder_of_class_name, name_of
from cluster.client.methods.error_log import warn
from cluster.client.methods.loading.load_codec import CopyDiffers, LoadCodec, check_copy
from cluster.client.results.annotations import Expected, expected_of
from cluster.client.results.forms import STANDARD_FORMS, Form, form_of_class
from cluster.client.results.shapes import is_identified_by_fingerprint
from cluster.client.results.trees import decode_tree, encode_tree, is_tree, take_apart
from cluster.client.values import ValueCodec
from cluster.errors import InvalidValue

RETURNED_CLASSES_MAX: Final = 1_000
"""Classes of which a process remembers that one function has returned them."""


class ResultCodec(LoadCodec):
    """Encodes and decodes the results of one function.

    The annotation is read at the first call, since it may name classes that are defined later.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function: Final = function
        self._returned: Final = dict[str, Form]()
        self._holders: Final = dict[str, object]()
        """For each known form, what the name of its class led to when it became known."""
        self._undeclared: Final = set[type]()
        """The types of the plain results that the function has returned against its annotation."""

    @cached_property
    def _expected(self) -> Expected:
        return expected_of(self._function)

    @cached_property
    def _declared(self) -> dict[str, Form]:
        """The forms of the classes that the annotation leads to, by name."""
        forms = list(filter(None, map(form_of_class, self._expected.reachable_classes())))
        counts = Counter(form.name for form in forms)
        for form in forms:
            self._holders.setdefault(form.name, _holder_of(form))
        return {form.name: form for form in forms if counts[form.name] == 1}

    @cached_property
    def _annotation(self) -> str:
        return self._expected.fingerprint()

    def encode(self, values: ValueCodec, value: Any, bytes_max: float, /) -> bytes:
        """Encode a result as a plain value if that is faithful, and else as a tree."""
        try:
            body = super().encode(values, value, bytes_max)
        except (InvalidValue, CopyDiffers):
            if values.has_serializer:  # it may encrypt, so no result goes around it
                raise
        else:
            if not self.accepts(value):
                self._note_undeclared(type(value))
            return body
        return self._encode_tree(value, bytes_max)

    def decode(self, values: ValueCodec, record: bytes) -> Any:
        """Decode a plain value or a tree."""
        if is_tree(record):
            with _as_invalid_value("a result cannot be built from its stored form"):
                return decode_tree(record, self._annotation, self._form_named).build()
        value = values.decode(record)
        if not self.accepts(value):
            raise InvalidValue("a stored result does not fit the return annotation of its function")
        return value

    def accepts(self, value: Any, /) -> bool:
        """Whether a plain value fits the annotation, or the function is known to return such."""
        try:
            return type(value) in self._undeclared or self._expected.fits([value])
        except RecursionError:  # it is nested too deeply to be checked
            return False

    def _note_undeclared(self, kind: type) -> None:
        if len(self._undeclared) >= RETURNED_CLASSES_MAX:
            self._undeclared.clear()
        self._undeclared.add(kind)
        warn(
            f"{name_of(self._function)} has returned a {kind.__name__} that does not fit its "
            "return annotation, so each process has to call it once: correct one of the two"
        )

    def _encode_tree(self, result: Any, bytes_max: float) -> bytes:
        with _as_invalid_value("it cannot be taken apart and built again"):
            tree = take_apart(result, bytes_max)
            check_copy(result, tree.build())
            for form in tree.forms:
                self._check_identified(form)
            self._remember(tree.forms)
            return encode_tree(tree, self._annotation)

    def _check_identified(self, form: Form) -> None:
        """Refuse a class for which a hit could build another one of its name."""
        if form.kind is None or is_identified_by_fingerprint(form.kind):
            return
        declared = self._declared.get(form.name)
        if declared is None or declared.kind is not form.kind:
            raise InvalidValue(
                f"the class {form.kind.__qualname__} is not identified by its name: define it "
                "only once, at the top level of a module, or name it in the return annotation"
            )

    def _remember(self, forms: list[Form]) -> None:
        if len(self._returned) >= RETURNED_CLASSES_MAX:
            for name in self._returned.keys() - self._declared.keys():
                self._holders.pop(name, None)
            self._returned.clear()
        self._returned.update({form.name: form for form in forms})
        self._holders.update({form.name: _holder_of(form) for form in forms})

    def _form_named(self, name: str) -> Form:
        form = STANDARD_FORMS.get(name) or self._returned.get(name) or self._declared.get(name)
        if form is None or self._holders.get(name) is not _holder_of(form):
            shown, _, _fingerprint = name.partition("#")
            raise InvalidValue(
                f"a stored result has the class {shown!r:.200}, which has changed, or which the "
                "return annotation does not lead to"
            )
        return form


def _holder_of(form: Form) -> object:
    """Return what the name of a form's class is bound to now; None if it names no class."""
    return None if form.kind is None else holder_of_class_name(form.kind)


@contextmanager
def _as_invalid_value(what: str) -> Iterator[None]:
    """Turn the errors of stored data and of the program's classes into `InvalidValue`."""
    try:
        yield
    except (InvalidValue, CopyDiffers):
        raise
    except Exception as error:
        if is_of_signal_handler(error):
            raise
        raise InvalidValue(f"{what} ({type(error).__name__})") from error
