"""Lists and watches come in responses that fit a gRPC client with the default limit."""

from types import SimpleNamespace

import pytest

from orchestra.aio.rpc.limits import GRPC_DEFAULT_RESPONSE_BYTES_MAX
from orchestra.api.grpc import wire
from orchestra.api.grpc.objects import OWN_CLIENT_WATCH_BYTES_MAX, _WatchEncoder
from orchestra.api.requests.paging import PAGE_BYTES_MAX, page_of
from orchestra.base.errors import BadRequest, Expired
from orchestra.objects.kinds import SECRET
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core

KINDS = [api.ServedKind(kind=name) for name in "ABCDE"]


def test_a_page_ends_before_it_is_too_large():
    large = [api.ServedKind(kind=name * 1_500_000) for name in "ABC"]
    first, token = page_of(large, api.KindsRequest(limit=10))
    assert api.KindsResponse(kinds=first, continue_token=token).ByteSize() < GRPC_DEFAULT_RESPONSE_BYTES_MAX
    assert page_of(large, api.KindsRequest(limit=10, continue_token=token)) == (large[2:], "")
    assert page_of(large, api.KindsRequest()) == (large, "")


@pytest.mark.parametrize("changed", [KINDS[1:], [api.ServedKind(), *KINDS], []])
def test_a_token_expires_when_the_list_has_shifted(changed):
    _, token = page_of(KINDS, api.KindsRequest(limit=2))
    with pytest.raises(Expired):
        page_of(changed, api.KindsRequest(limit=2, continue_token=token))


@pytest.mark.parametrize(("limit", "token"), [(-1, ""), (0, "1-0"), (1, "x"), (1, "0-0"), (1, "9" * 5000)])
def test_bad_requests_are_refused(limit, token):
    with pytest.raises(BadRequest):
        page_of(KINDS, api.KindsRequest(limit=limit, continue_token=token))


async def test_a_watch_splits_a_revision_that_is_too_large_for_one_response():
    event = SimpleNamespace(revision=7)
    batch = SimpleNamespace(events=[event] * 5, revision=7, initial_end=False)
    entry = wire.encode_event(
        SECRET, "DELETED", core.Secret(data={"blob": bytes(1_000_000)}).SerializeToString()
    )
    responses = list(_WatchEncoder(False, False, PAGE_BYTES_MAX).responses(batch, [entry] * 5))
    assert max(map(len, responses)) < GRPC_DEFAULT_RESPONSE_BYTES_MAX
    decoded = map(api.WatchResponse.FromString, responses)
    assert [(len(each.events), each.resource_version) for each in decoded] == [(4, ""), (1, "7")]
    assert (
        len(list(_WatchEncoder(False, False, OWN_CLIENT_WATCH_BYTES_MAX).responses(batch, [entry] * 5))) == 1
    )
