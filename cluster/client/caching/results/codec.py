"""Decides how a cached function's results are stored, and which stored results it may use.

A plain result is stored as `set` would store it, so it does not record which version of the
function produced it. It is used only if it matches the return annotation, because an earlier
version may have returned a dict instead of a model, or a dict that lacks a key. If the function
returns a result that does not match, it also stores a type note, which tells other processes that a
function with this annotation produced it.

Any other result is stored as a tree, with fingerprints of the annotation and of its classes. A
process builds only instances of classes that it knows for this function: those reachable from the
annotation, and those that the function has returned in this process. A result with an unknown
class, a changed class or a different annotation is recomputed. A class created at run time is
identified by the annotation, or else by the fingerprint of its definition. A class is forgotten
once its name is rebound, as when a notebook cell runs again.

Any thread may call this module. At worst, a race causes an extra call to the function.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Final

import attrs
from xxhash import xxh3_128_digest

from cluster.client._interruption import is_of_signal_handler
from cluster.client.caching.keys.descriptions import text_of_class
from cluster.client.caching.keys.names import holder_of_class_name
from cluster.client.caching.results.annotations import Expected, expected_of
from cluster.client.caching.results.forms import STANDARD_FORMS, Form, form_of_class
from cluster.client.caching.results.shapes import is_identified_by_fingerprint
from cluster.client.caching.results.trees import Tree, decode_tree, encode_tree, is_tree, take_apart
from cluster.client.methods.loading.load_codec import (
    CopyDiffers,
    LoadCodec,
    UnexpectedType,
    check_copy,
)
from cluster.client.near.outcomes import KEPT_DECODED
from cluster.client.values import ValueCodec
from cluster.core.storage.record import body_of
from cluster.errors import InvalidKey, InvalidValue

RETURNED_CLASSES_MAX: Final = 1_000
"""The maximum number of returned classes that a process remembers per function."""
CHECKED_RESULTS_MAX: Final = 4_096
"""The maximum number of type check results that a process remembers per function."""


class ResultCodec(LoadCodec):
    """Encodes and decodes the results of one function.

    The annotation is read at the first call, since it may name classes that are defined later.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function: Final = function
        self._returned: Final = dict[str, Form]()
        self._holders: Final = dict[str, object]()
        """For each known form, the object that its class name was bound to when it was added."""
        self._undeclared: Final = set[type]()
        """The scalar types that the function has returned in violation of its annotation."""
        self._fits: Final = dict[bytes, bool]()
        """Maps the digest of each usable plain result to whether it matches the annotation."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle only the function: another process knows other classes."""
        return ResultCodec, (self._function,)

    @cached_property
    def _expected(self) -> Expected:
        return expected_of(self._function)

    @cached_property
    def _declared(self) -> dict[str, Form]:
        """The forms of the classes reachable from the annotation, by name."""
        forms = list(filter(None, map(form_of_class, self._expected.reachable_classes())))
        counts = Counter(form.name for form in forms)
        for form in forms:
            self._holders.setdefault(form.name, _holder_of(form))
        return {form.name: form for form in forms if counts[form.name] == 1}

    @cached_property
    def _annotation(self) -> str:
        return self._expected.fingerprint()

    def encode(self, values: ValueCodec, value: Any, bytes_max: float, /) -> bytes:
        """Encode a result as a plain value if that is lossless, and otherwise as a tree."""
        try:
            body = super().encode(values, value, bytes_max)
        except InvalidValue, CopyDiffers:
            if values.has_serializer:  # it may encrypt, so it must never be bypassed
                raise
        else:
            self._remember_check(xxh3_128_digest(body), fits=self._fits_annotation(value))
            return body
        return self._encode_tree(value, bytes_max)

    def decode(self, values: ValueCodec, record: bytes) -> Any:
        """Decode a plain value or a tree."""
        if is_tree(record):
            with _as_invalid_value("a result cannot be rebuilt from its stored form"):
                return decode_tree(record, self._annotation, self._form_named).build()
        value = values.decode(record)
        digest = xxh3_128_digest(body_of(record))
        fits = self._fits.get(digest)
        if fits is None:
            if not self.accepts(value):
                raise UnexpectedType("a stored result does not match the return annotation")
            if type(value) not in KEPT_DECODED:
                self._remember_check(digest, fits=True)
        elif not fits and type(value) in KEPT_DECODED:
            self._undeclared.add(type(value))
        return value

    def accepts(self, value: Any, /) -> bool:
        """Return whether a plain value matches the annotation or a scalar type returned before."""
        return type(value) in self._undeclared or self._fits_annotation(value)

    def type_note(self, body: bytes, /) -> bytes:
        """Return the note for a result that was just encoded, if it does not fit the annotation."""
        digest = xxh3_128_digest(body)
        return b"" if self._fits.get(digest, True) else self._annotation.encode() + digest

    def accepts_note(self, note: bytes, record: bytes, /) -> bool:
        """Return whether the note proves that a function with this annotation made the record."""
        digest = xxh3_128_digest(body_of(record))
        if note != self._annotation.encode() + digest:
            return False
        self._remember_check(digest, fits=False)
        return True

    def _fits_annotation(self, value: Any) -> bool:
        try:
            return self._expected.fits([value])
        except RecursionError:  # it is nested too deeply to be checked
            return False

    def _remember_check(self, digest: bytes, *, fits: bool) -> None:
        if len(self._fits) >= CHECKED_RESULTS_MAX:
            self._fits.clear()
        self._fits[digest] = fits

    def _encode_tree(self, result: Any, bytes_max: float) -> bytes:
        with _as_invalid_value("it cannot be serialized and reconstructed"):
            tree = take_apart(result, bytes_max)
            check_copy(result, tree.build())
            tree = Tree(list(map(self._identified, tree.forms)), tree.packed)
            self._remember(tree.forms)
            return encode_tree(tree, self._annotation)

    def _identified(self, form: Form) -> Form:
        """Return the form, renamed if necessary so that a hit cannot build a different class."""
        if form.kind is None or is_identified_by_fingerprint(form.kind):
            return form
        declared = self._declared.get(form.name)
        if declared is not None and declared.kind is form.kind:
            return form
        try:
            return attrs.evolve(form, name=f"{form.name} {text_of_class(form.kind)}")
        except InvalidKey as error:
            raise InvalidValue(
                f"it {error}: define the class only once, at the top level of a module, or name "
                "it in the return annotation"
            ) from None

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
                "return annotation does not refer to"
            )
        return form


def _holder_of(form: Form) -> object:
    """Return the object now bound to the name of a form's class, or None if it has no class."""
    return None if form.kind is None else holder_of_class_name(form.kind)


@contextmanager
def _as_invalid_value(what: str) -> Iterator[None]:
    """Convert errors caused by stored data or the program's classes to `InvalidValue`."""
    try:
        yield
    except InvalidValue, CopyDiffers:
        raise
    except Exception as error:
        if is_of_signal_handler(error):
            raise
        raise InvalidValue(f"{what} ({type(error).__name__})") from error
