"""The messages of blocking reads are those of the API on the wire."""

import pytest

from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import api_v1_reads_pb2 as reads


@pytest.mark.parametrize(
    ("encoded", "message"),
    [
        (reads.EncodedGetRequest(kind=3, namespace="n", name="web"),
         api.GetRequest(kind=api.POD, namespace="n", name="web")),
        (reads.EncodedListRequest(kind=3, namespace="n", label_selector="a", field_selector="b"),
         api.ListRequest(kind=api.POD, namespace="n", label_selector="a", field_selector="b")),
        (reads.EncodedGetRequest(resource="a.b.c"), api.GetRequest(resource="a.b.c")),
        (reads.EncodedListRequest(resource="a.b.c"), api.ListRequest(resource="a.b.c")),
    ],
)  # fmt: skip
def test_requests_have_the_same_encoding(encoded, message):
    assert encoded.SerializeToString() == message.SerializeToString()


def test_a_list_keeps_its_objects_encoded():
    response = api.ListResponse(items=[api.Object()])
    response.items[0].pod.metadata.name = "web"
    response.metadata.resourceVersion = "7"
    found = reads.EncodedListResponse.FromString(response.SerializeToString())
    assert found.metadata.resourceVersion == "7"
    assert found.items[0].SerializeToString() == response.items[0].SerializeToString()
