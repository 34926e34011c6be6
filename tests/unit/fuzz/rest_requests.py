"""Fuzz targets for what the REST API reads: a request's target, its header Accept, and its body."""

import json
from contextlib import suppress

from orchestra.api.rest import formats
from orchestra.api.rest.decoding import decode_object
from orchestra.api.rest.request_info import parse_target
from orchestra.api.rest.status import failure_status
from orchestra.base.errors import BadRequest
from orchestra.objects.kinds import DEPLOYMENT
from tests.unit.store import samples

_TYPE = formats.BodyType("apps/v1", "Deployment", DEPLOYMENT.message)
_SAMPLE = samples.deployment("web").SerializeToString(deterministic=True)

HEADS = [
    b"/api/v1/watch/namespaces/a/pods/b%3A80/proxy/c?limit=5&timeout=1m3.5s&watch",
    b"/apis/apps/v1/deployments?limit=-1&timeout=32s",
    b"application/json;as=Table;v=v1;g=meta.k8s.io;q=0.9, */*;q=0.1",
]
BODIES = [
    formats.encode_object(formats.ResponseFormat(media), _TYPE, _SAMPLE)
    for media in (formats.JSON, formats.YAML, formats.PROTOBUF)
]


def rest_heads(data: bytes) -> None:
    text = data.decode("latin-1")
    with suppress(BadRequest):
        formats.negotiate(text, (formats.TABLE,))
    with suppress(BadRequest):
        target = parse_target("GET", text)
        assert "/" not in target.namespace + target.plural + target.name + target.subresource
        target.query.number("limit")
        assert target.query.seconds("timeout") >= 0


def rest_bodies(data: bytes) -> None:
    for media in (formats.JSON, formats.YAML, formats.PROTOBUF):
        try:
            obj, _ = decode_object(media, data, _TYPE, values_max=40)
        except BadRequest as error:
            failure_status(error).SerializeToString()
        else:
            assert json.loads(formats.typed_json(_TYPE, obj.SerializeToString()))["kind"] == "Deployment"
