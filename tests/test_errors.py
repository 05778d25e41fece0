"""The public errors: their codes, effects, subclassing and pickling."""

import pickle

import pytest

from cluster.core.messages.operations import FailureCode
from cluster.errors import (
    BatchError,
    ClusterError,
    Effect,
    InvalidValue,
    Timeout,
    TransientError,
    error_for,
)


@pytest.mark.parametrize("code", FailureCode)
def test_every_failure_code_becomes_a_cluster_error_with_its_message(code):
    error = error_for(code, "its words", 1.5)
    assert isinstance(error, ClusterError)
    assert str(error) == "its words"
    is_unknown = code.name in ("TIMEOUT", "INTERNAL", "LEVEL_CONFLICT")
    expected = (Effect.UNKNOWN, None) if is_unknown else (Effect.NONE, False)
    assert (error.effect, type(error).executed) == expected


def test_an_error_of_a_program_may_have_other_bases():
    class WithStatus:
        def __init_subclass__(cls, status):
            cls.status = status

    class SlowPageError(Timeout, WithStatus, status=504):
        pass

    assert (SlowPageError.status, SlowPageError.executed) == (504, None)


def test_a_batch_error_can_pass_between_processes():
    error = pickle.loads(pickle.dumps(BatchError("why", {"a": 1}, {"b": Timeout()})))
    assert (str(error), error.results, type(error.errors["b"])) == ("why", {"a": 1}, Timeout)


def test_only_failures_that_can_pass_by_themselves_are_transient():
    codes = {code.name for code in FailureCode if isinstance(error_for(code, ""), TransientError)}
    assert codes == {
        "CLOCK_SKEW", "DRAINING", "INTERNAL", "NOT_OWNER", "OVERLOADED", "TIMEOUT", "TOO_OLD",
        "UNAVAILABLE", "WARMING",
    }  # fmt: skip


@pytest.mark.parametrize("other", [Timeout, InvalidValue])
def test_a_batch_error_is_transient_if_all_of_its_errors_are(other):
    errors = {"a": Timeout(), "b": other()}
    error = BatchError("why", {}, errors)
    for each in (error, BatchError("why", {}, errors=errors), pickle.loads(pickle.dumps(error))):
        assert isinstance(each, TransientError) == (other is Timeout)
        assert (isinstance(each, BatchError), type(each).__name__) == (True, "BatchError")
    assert b"_TransientBatchError" not in pickle.dumps(error), "earlier releases must load it"


def test_a_batch_with_results_was_done_in_part():
    assert BatchError("", {"a": 1}, {"b": Timeout()}).effect is Effect.PARTIAL
