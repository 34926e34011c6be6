"""The fuzz target for what a container sends to Docker's socket, and for the annotations that the socket reads."""

import json
from contextlib import suppress
from urllib.parse import quote

from orchestra.base.errors import BadRequest
from orchestra.features.compose.api.deployers import claimed_deployers, verified_deployers
from orchestra.features.compose.conversion.docker_api.details import DETAILS, details_of
from orchestra.objects.query_parameters import Query
from orchestra.pb import core
from orchestra.pb import docker_socket_v1_pb2 as pb
from orchestra.pb.api_v1_logs_pb2 import LogChunk
from orchestra_agent.features.compose.docker_socket import documents, parameters
from orchestra_agent.features.compose.docker_socket.log_frames import STDERR, STDOUT, LogFramer
from orchestra_agent.features.compose.docker_socket.view import Event

_CONTAINER = pb.Container(
    id="ab" * 32, name="shop-web-1", labels={"a": "b"}, networks=["n"], addresses=["::1"]
)
SEEDS = [
    b'{"name":{"^/shop.*1$|x":true},"label":["a=b"],"ancestor":["web"],"network":["n"],"status":["running"]}',
    b'{"label":["a"],"event":["start"],"container":["ab"],"type":{"container":true}}',
    b'{"project":"p","networks":["a b"],"names":{"web":"\\ud800"},"labels":{"web":{"a":"b"}}}',
    b'[{"name":"ann","groups":["a"],"source":""}] 00',
    b"1700000000.25",
    b"8080/tcp",
    b"2026-01-02T03:04:05.000000006Z stderr P a\n2026-01-02T03:04:05.000000007Z stderr F b\n",
]


def docker_socket(data):
    text = data.decode(errors="replace")
    query = Query(f"filters={quote(text)}&until={quote(text)}")
    for tests, item in (
        (parameters.CONTAINER_FILTERS, _CONTAINER),
        (parameters.IMAGE_FILTERS, _CONTAINER),
        (parameters.EVENT_FILTERS, Event("start", _CONTAINER, 1)),
        (parameters.NETWORK_FILTERS, "n"),
    ):
        with suppress(BadRequest):
            parameters.Filters(query, tests).accept(item)
    with suppress(BadRequest):
        documents.format_ns(parameters.time_ns(query, "until"))
    LogFramer((STDOUT, STDERR), "", timestamps=True, tty=False).render(LogChunk(data=data))
    exposing = pb.Container(addresses=["10.0.0.1"], image={"exposed_ports": [text]})
    json.dumps(documents.container_summary(exposing, 0))
    details = details_of(core.Pod(metadata={"annotations": {DETAILS: text}}))
    for labels in (details.names, *details.labels.values()):
        pb.Container(name=details.project, networks=details.networks, labels=labels)
    claimed_deployers(text)
    assert verified_deployers(text, "shop", b"key") == []
