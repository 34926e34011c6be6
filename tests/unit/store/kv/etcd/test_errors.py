"""Mapping of etcd's errors to the Store's."""

import pytest

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Code
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.kv.etcd.errors import had_no_effect, is_unavailable, requested_revision, store_error
from orchestra.store.mvcc.errors import (
    CommandRefused,
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseExists,
    LeaseNotFound,
    RequestTooLarge,
    TooManyOperations,
)
from orchestra.store.mvcc.model import Put, Range, Txn

MEANT = (
    (Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted", Compacted),
    (Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision", FutureRevision),
    (Code.NOT_FOUND, "etcdserver: requested lease not found", LeaseNotFound),
    (Code.FAILED_PRECONDITION, "etcdserver: lease already exists", LeaseExists),
    (Code.INVALID_ARGUMENT, "etcdserver: too many operations in txn request", TooManyOperations),
    (Code.INVALID_ARGUMENT, "etcdserver: request is too large", RequestTooLarge),
    (Code.RESOURCE_EXHAUSTED, "CLIENT: Sent message larger than max (5 vs. 4)", RequestTooLarge),
    (Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded", NoSpace),
    (Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests", StoreUnavailable),
    (Code.UNAVAILABLE, "etcdserver: no leader", StoreUnavailable),
    (
        Code.UNAVAILABLE,
        "etcdserver: request timed out, possibly due to previous leader failure",
        StoreUnavailable,
    ),
    (Code.UNAVAILABLE, causes.CLOSED, StoreUnavailable),
    (Code.DEADLINE_EXCEEDED, "Deadline Exceeded", StoreUnavailable),
    (Code.PERMISSION_DENIED, "etcdserver: permission denied", NotProposed),
    (Code.UNIMPLEMENTED, "unknown service", CommandRefused),
)


@pytest.mark.parametrize(("code", "details", "meant"), MEANT)
def test_etcds_errors_become_the_stores(code: Code, details: str, meant: type[Exception]) -> None:
    made = store_error(CallError(code, details), "e1:2379")
    assert type(made) is meant


@pytest.mark.parametrize(
    ("code", "details", "again"),
    [
        (Code.UNAVAILABLE, "etcdserver: no leader", True),
        (Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests", True),
        (Code.UNAVAILABLE, causes.CLOSED, False),
        (Code.UNAVAILABLE, "etcdserver: request timed out", False),
        (Code.UNAVAILABLE, "etcdserver: server stopped", False),
        (Code.DEADLINE_EXCEEDED, "Deadline Exceeded", False),
    ],
)
def test_a_write_is_retried_only_if_it_had_no_effect(code: Code, details: str, again: bool) -> None:
    failure = CallError(code, details)
    assert is_unavailable(failure)
    assert had_no_effect(failure) is again
    assert ("may or may not have been applied" in str(store_error(failure, "e1:2379"))) is not again


def test_a_write_that_was_never_sent_is_retried() -> None:
    failure = CallError(Code.UNAVAILABLE, causes.REFUSED, sent=False)
    assert had_no_effect(failure)
    assert "connection refused" in str(store_error(failure, "e1:2379"))


def test_a_refusal_names_the_lease_or_key() -> None:
    request = Txn((), (Put(b"a", b""), Txn((), (Put(b"b", b"", lease=7), Range(b"c", revision=9)))))
    missing = store_error(
        CallError(Code.NOT_FOUND, "etcdserver: requested lease not found"), "e1:2379", request
    )
    assert isinstance(missing, LeaseNotFound)
    assert missing.lease == 7
    kept = Txn((), (Put(b"b", b"", ignore_value=True),))
    nothing = store_error(CallError(Code.INVALID_ARGUMENT, "etcdserver: key not found"), "e1:2379", kept)
    assert isinstance(nothing, KeyNotFound)
    assert "b'b'" in str(nothing)
    assert requested_revision(request) == 9
    assert requested_revision(Txn()) == 0
